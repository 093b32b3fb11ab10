use std::time::Duration;
use weir_client::{Answer, Call, Client, Outcome};

/// Runs a job, or returns when to run it again and with which ticket.
async fn run_job(
    client: &Client,
    job_id: &str,
    ticket: Option<&str>,
) -> Result<Option<(Duration, String)>, Box<dyn std::error::Error>> {
    let call = Call::new("demo/chat", "acme", "batch")
        .id(job_id)
        .cost("requests", 1);
    let ticket = ticket.map(str::parse).transpose()?;
    match client.try_admit(&call, ticket).await? {
        Answer::Admitted(guard) => {
            // ... send now ...
            guard.settle(Outcome::Ok, [("requests", 1)]).await?;
            Ok(None)
        }
        Answer::Deferred(wait) => Ok(Some((wait.retry_in, wait.ticket.to_string()))),
        Answer::Rejected(rejection) => Err(rejection.into()),
    }
}
