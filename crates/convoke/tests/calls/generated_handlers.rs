//! The macros inside `macro_rules!`, where some tokens come from the macro and some from its caller.
use convoke::{App, Command, Context, Invalid, Message, Outcome, Query, Service, State, handler, handlers};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};

fn accept<M>(_: &M) -> Result<(), Invalid> {
    Ok(())
}

macro_rules! message {
    ($derive:ident $kind:ident $name:ident $wire:literal $field:ident $validate:path) => {
        #[derive(Clone, Serialize, Deserialize, $derive)]
        #[$kind(name = $wire, reply = u64, key = $field, validate = $validate)]
        struct $name {
            $field: u64,
        }
    };
}
message!(Command command Add "generated.add.v1" number accept);
message!(Query query Read "generated.read.v1" number accept);

macro_rules! function {
    ($name:ident, $message:ident, $cx:ty, $state:ty, $($option:tt)*) => {
        #[handler($($option)*)]
        async fn $name(message: $message, _: $cx, State(base): $state, State(factor): State<u8>) -> Outcome<$message> {
            Ok((base + message.number) * u64::from(factor))
        }
    };
}
function!(add, Add, &Context, State<u64>, timeout = "1s");

#[derive(Service)]
struct Reader {
    base: u64,
}

macro_rules! method {
    ($service:ty, $name:ident, $message:ident, $output:ty) => {
        #[handlers]
        impl $service {
            #[handler]
            async fn $name(&self, message: $message, _: &Context) -> $output {
                Ok(self.base + message.number)
            }
        }
    };
}
method!(Reader, read, Read, Outcome<Read>);

#[tokio::test(start_paused = true)]
async fn messages_and_handlers_work_inside_macro_rules() {
    assert_eq!(Add { number: 7 }.key().as_deref(), Some("7"));
    let app = App::new("numbers").state(10_u64).state(2_u8).function(add).service(Reader { base: 20 });
    let app = TestApp::start(app).await;
    assert_eq!(app.send(Add { number: 1 }).await.expect("it is handled"), 22);
    assert_eq!(app.query(Read { number: 1 }).await.expect("it is handled"), 21);
}
