//! Runs the programs written against 84001220 that need no server.
#[path = "../84001220/behaviour.rs"]
mod behaviour;
#[path = "../84001220/docs/testing_1.rs"]
mod testing_1;
#[path = "../84001220/docs/testing_3.rs"]
mod testing_3;

fn main() {
    behaviour::check(false);
    behaviour::check(true);
    testing_1::main();
    testing_3::main();
}
