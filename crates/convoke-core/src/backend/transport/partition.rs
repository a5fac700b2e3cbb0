//! Maps keys to partitions.

/// The number of partitions. Keys are hashed to this many subjects.
pub const PARTITIONS: u8 = 64;

/// The partition of messages without a key.
///
/// They have no order to preserve, so they share one subject. That is cheaper for the server to filter than
/// 64 subjects.
pub const PARTITION_UNKEYED: u8 = 64;

/// Returns the partition of a key: its FNV-1a hash modulo [`PARTITIONS`]. The result is the same on every
/// node and in every version.
///
/// ```
/// assert_eq!(convoke_core::backend::transport::partition_of("order-17"), 46);
/// ```
pub fn partition_of(key: &str) -> u8 {
    let hash = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    u8::try_from(hash % u64::from(PARTITIONS)).expect("less than 64")
}
