//! The programs that `scripts/get-peers.sh` has made available, in `target/peers`. One that is not there is left out.

use std::{
    env,
    path::{Path, PathBuf},
};

/// The program of all peers in Rust. Its first argument says which.
pub(crate) fn in_rust(name: &str) -> Option<[PathBuf; 2]> {
    Some([found("rust/release/peers")?, name.into()])
}

/// The program of the peers that run on Postgres. Its argument selects one.
pub(crate) fn on_postgres() -> Option<PathBuf> {
    found("postgres/release/postgres-peers")
}

/// The server of etcd.
pub(crate) fn etcd() -> Option<PathBuf> {
    found("../tools/etcd")
}

/// Python with the packages of the peers, and one of their programs.
pub(crate) fn in_python(name: &str) -> Option<[PathBuf; 2]> {
    Some([found("python/bin/python")?, found(&format!("python/{name}.py"))?])
}

/// Node.js, and one of the programs for it.
pub(crate) fn in_javascript(name: &str) -> Option<[PathBuf; 2]> {
    Some([on_path("node")?, found(&format!("javascript/{name}.cjs"))?])
}

fn found(path: &str) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/peers").join(path);
    if !path.exists() {
        println!("left out, as `scripts/get-peers.sh` did not put it there: {}", path.display());
        return None;
    }
    Some(path)
}

fn on_path(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|folder| folder.join(program)).find(|path| path.exists())
}
