//! The partitions of a group, divided over its nodes.
//!
//! Equal keys share a partition, and at any time one node reads a partition. The 64 partitions form up to 16 ranges; each range has a
//! consumer of its own, and one record says whose each range is. Whoever reads a range reads all of it from the first
//! event that was not acknowledged: a new reader makes a new consumer there, under the next generation, and removes the one
//! before. So nobody ever sees a key's later event without its earlier ones, not even a node that was stopped and
//! goes on: the claims of the group's handlers make each event run once, and in order.

mod admin;
mod assign;
mod assignment;
mod members;
mod membership;
mod preparation;
mod rebalance;

pub use admin::{ConsumerGroups, GroupStatus, RewoundGroup};
pub(crate) use members::GroupMembers;
pub(crate) use rebalance::{PartitionRebalancer, default_ranges};

#[cfg(test)]
mod tests {
    use convoke_core::backend::transport::PARTITIONS;

    use crate::base::subjects::KeyRange;

    #[test]
    fn the_ranges_have_each_partition_once() {
        for of in [1, 2, 4, 8, 16] {
            let partitions: Vec<_> = (0..of).flat_map(|index| KeyRange { index, of }.partitions()).collect();
            assert_eq!(partitions, (0..PARTITIONS).collect::<Vec<_>>());
        }
    }
}
