use weir_client::{Call, Client, Options, Outcome};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(Options::new([SEED.as_str()]))?;
    let call = Call::new("demo/chat", "acme", "interactive")
        .cost("requests", 1)
        .cost("tokens", 800) // at least
        .cost_max("tokens", 4_000); // at most
    let guard = client.admit_wait(&call).await?;
    // ... send now ...
    guard.settle(Outcome::Ok, [("tokens", 1_234)]).await?;
    Ok(())
}
