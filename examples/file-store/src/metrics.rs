//! What this service measures, beside what its cluster does.
use opentelemetry::{global, metrics::AsyncInstrument};

use crate::{healer::Healer, peers::StorageStatus};

/// Registers gauges for the files of this node.
pub fn observe(healer: &Healer) {
    type Number = fn(&StorageStatus) -> u64;
    let gauges: [(&str, &str, Number); 4] = [
        ("file_store_files", "complete files on this node", |status| status.files as u64),
        ("file_store_bytes", "total size of the complete files", |status| status.bytes),
        ("file_store_missing", "files that are not on this node yet", |status| status.missing as u64),
        ("file_store_damaged", "damaged files that have not been repaired yet", |status| {
            status.damaged as u64
        }),
    ];
    for (name, about, number) in gauges {
        let healer = healer.clone();
        let tell = move |to: &dyn AsyncInstrument<u64>| to.observe(number(&healer.status()), &[]);
        global::meter("file-store")
            .u64_observable_gauge(name)
            .with_description(about)
            .with_callback(tell)
            .build();
    }
}
