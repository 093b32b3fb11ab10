//! The requests that the desk performs, each with its type of response.

use super::check::{Checker, Submission};
use super::conclude::Answered;
use super::error::internal;
use weir_proto::error::WireError;
use weir_proto::v1 as wire;
use weir_proto::v1::session_answer::Answer;
use weir_proto::v1::session_operation::Operation as AnyRequest;

const MISMATCH: &str = "the answer does not fit the request";

/// A message of the API that asks for operations on one shard.
pub(crate) trait Request {
    type Response;

    /// Its operations, if all are valid.
    fn check(self, checker: &Checker<'_>) -> Result<Submission, WireError>;

    /// The response, from one answer for each operation.
    fn respond(answers: impl Iterator<Item = Answered>) -> Result<Self::Response, WireError>;
}

macro_rules! one_operation {
    ($($kind:ident: $request:ident -> $response:ident)+) => {$(
        impl Request for wire::$request {
            type Response = wire::$response;

            fn check(self, checker: &Checker<'_>) -> Result<Submission, WireError> {
                let (shard, operation, note) = checker.operation(Some(AnyRequest::$kind(self)))?;
                let mut submission = Submission::with_capacity(shard, 1);
                submission.push(operation, note);
                Ok(submission)
            }

            fn respond(mut answers: impl Iterator<Item = Answered>) -> Result<Self::Response, WireError> {
                match answers.next().transpose()? {
                    Some(Answer::$kind(response)) => Ok(response),
                    Some(_) | None => Err(internal(MISMATCH)),
                }
            }
        }
    )+};
}

one_operation! {
    Admit: AdmitRequest -> AdmitResponse
    Release: ReleaseRequest -> ReleaseResponse
    Cancel: CancelRequest -> CancelResponse
    Extend: ExtendRequest -> ExtendResponse
}

impl Request for wire::ReportRequest {
    type Response = wire::ReportResponse;

    fn check(self, checker: &Checker<'_>) -> Result<Submission, WireError> {
        checker.report(self)
    }

    fn respond(answers: impl Iterator<Item = Answered>) -> Result<Self::Response, WireError> {
        let mut statuses = Vec::new();
        for answer in answers {
            let Answer::Report(one) = answer? else {
                return Err(internal(MISMATCH));
            };
            statuses.extend(one.statuses);
        }
        Ok(wire::ReportResponse { statuses })
    }
}
