//! Steps whose closures return a `Fault`.
use convoke::{App, BoxError, Command, Context, Fault, Outcome, handler};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "step-faults.print.v1", reply = u32)]
struct Print {
    sheets: u32,
}

fn printer(sheets: u32) -> Result<u32, Fault> {
    if sheets > 10 { Err(Fault::new("no paper")) } else { Ok(sheets) }
}

#[handler(attempts = 2)]
async fn print(Print { sheets }: Print, cx: &Context) -> Outcome<Print> {
    let first = cx.once("first", async |_| printer(sheets)).await?;
    let second = cx.transaction("second", async |()| Ok::<_, BoxError>(printer(sheets)? + 1)).await?;
    Ok(first + second)
}

#[tokio::test(start_paused = true)]
async fn the_closure_of_a_step_can_return_a_fault() {
    let app = TestApp::start(App::new("printer").function(print)).await;
    assert_eq!(app.send(Print { sheets: 1 }).await.expect("there is enough paper"), 3);
    app.enqueue(Print { sheets: 11 }).await.expect("the job is stored");
    app.settled().await;
    let letters = format!("{:?}", app.dead_letters());
    assert!(letters.contains("step `first` has no result") && letters.contains("no paper"), "{letters}");
}
