//! Decodes the messages of a session for its pipeline, and encodes the pipeline's answers.

use crate::operation::Answered;
use crate::request::{AnswerSink, Pipeline};
use tonic::Status;
use weir_admission::{Admitted, ShardId};
use weir_proto::convert::session::write_answer;
use weir_proto::frame::{Answers, Encoded, Request, RequestReader, unparsable};
use weir_proto::v1::SessionRequest;

/// Decodes a message; `None` for a kind that this node does not know. Asks that the pipeline's caller may make as they are
/// get checked in the same pass.
pub(super) fn read(
    pipeline: &Pipeline,
    message: &Encoded<SessionRequest>,
) -> Result<Option<Request>, Status> {
    pipeline.decode(|names, context, caller| {
        let allows = &|target: &str, tenant: &str| caller.allows(target, tenant);
        let mut reader = RequestReader {
            names,
            context,
            allows,
        };
        reader.read(message).map_err(unparsable)
    })
}

impl AnswerSink for Answers {
    fn with_room(answers: usize) -> Answers {
        Answers::with_capacity(answers)
    }

    fn put(&mut self, sequence: u64, answered: Answered) {
        self.push(&write_answer(sequence, answered));
    }

    fn put_admitted(&mut self, sequence: u64, admitted: &Admitted, shard: ShardId) {
        self.push_admitted(sequence, admitted, shard);
    }
}
