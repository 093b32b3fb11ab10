//! `TargetsService`: policies of targets, their holds and their use. `PoliciesService`: previews and batches of puts.
//! `ReplayService`: what another policy would have done.

use super::AdminService;
use crate::access::Caller;
use tonic::{Request, Response, Status};
use weir_admission::Rules;
use weir_net::deadline::deadline_of;
use weir_proto::convert::page::Page;
use weir_proto::error::WireError;
use weir_proto::v1 as wire;
use weir_proto::v1::policies_service_server::PoliciesService;
use weir_proto::v1::replay_service_server::ReplayService;
use weir_proto::v1::targets_service_server::TargetsService;

/// The methods with large responses.
pub(super) const LARGE: &[&str] = &["ListTargets", "ListVersions"];
/// The methods whose responses are seldom large. `weir ctl apply` calls one for each target of a small file.
pub(super) const SELDOM_LARGE: &[&str] = &["GetTarget"];

#[tonic::async_trait]
impl TargetsService for AdminService {
    async fn put_target(
        &self,
        request: Request<wire::PutTargetRequest>,
    ) -> Result<Response<wire::PutTargetResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let knows = rules_known_by(agent_of(&request));
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let answer = self.0.put_target(&caller, asked, knows, deadline).await?;
        Ok(Response::new(answer))
    }

    async fn get_target(
        &self,
        request: Request<wire::GetTargetRequest>,
    ) -> Result<Response<wire::GetTargetResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let target = Some(self.0.get_target(&caller, &asked.target).await?);
        Ok(Response::new(wire::GetTargetResponse { target }))
    }

    async fn list_targets(
        &self,
        request: Request<wire::ListTargetsRequest>,
    ) -> Result<Response<wire::ListTargetsResponse>, Status> {
        let caller = Caller::of(&request)?;
        let page = Page::read(request.get_ref(), agent_of(&request)).map_err(WireError::from)?;
        Ok(Response::new(self.0.list_targets(&caller, page).await?))
    }

    async fn delete_target(
        &self,
        request: Request<wire::DeleteTargetRequest>,
    ) -> Result<Response<wire::DeleteTargetResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        self.0.delete_target(&caller, asked, deadline).await?;
        Ok(Response::new(wire::DeleteTargetResponse {}))
    }

    async fn resume_target(
        &self,
        request: Request<wire::ResumeTargetRequest>,
    ) -> Result<Response<wire::ResumeTargetResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let resumed = self.0.resume_target(&caller, &asked.target, deadline);
        let held_for_us = resumed.await?;
        Ok(Response::new(wire::ResumeTargetResponse { held_for_us }))
    }

    async fn list_versions(
        &self,
        request: Request<wire::ListVersionsRequest>,
    ) -> Result<Response<wire::ListVersionsResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let versions = self.0.list_versions(&caller, &asked.target).await?;
        Ok(Response::new(wire::ListVersionsResponse { versions }))
    }

    async fn explain(
        &self,
        request: Request<wire::ExplainRequest>,
    ) -> Result<Response<wire::ExplainResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let answer = self.0.explain(&caller, asked, deadline).await?;
        Ok(Response::new(answer))
    }
}

#[tonic::async_trait]
impl PoliciesService for AdminService {
    async fn put_targets(
        &self,
        request: Request<wire::PutTargetsRequest>,
    ) -> Result<Response<wire::PutTargetsResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let knows = rules_known_by(agent_of(&request));
        let (caller, puts) = (Caller::of(&request)?, request.into_inner().puts);
        let results = self.0.put_targets(&caller, puts, knows, deadline).await?;
        let results = results.into_iter().map(|result| match result {
            Ok(response) => wire::PutTargetResult {
                response: Some(response),
                ..wire::PutTargetResult::default()
            },
            Err(error) => wire::PutTargetResult {
                response: None,
                version: error.version,
                error: Some(error.to_session()),
            },
        });
        let results = results.collect();
        Ok(Response::new(wire::PutTargetsResponse { results }))
    }

    async fn preview_target(
        &self,
        request: Request<wire::PreviewTargetRequest>,
    ) -> Result<Response<wire::PreviewTargetResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(self.0.preview_target(&caller, asked).await?))
    }
}

#[tonic::async_trait]
impl ReplayService for AdminService {
    async fn replay(
        &self,
        request: Request<wire::ReplayRequest>,
    ) -> Result<Response<wire::ReplayResponse>, Status> {
        let deadline = deadline_of(request.metadata());
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        Ok(Response::new(
            self.0.replay(&caller, asked, deadline).await?,
        ))
    }
}

fn agent_of<T>(request: &Request<T>) -> &str {
    let agent = request.metadata().get("user-agent");
    agent.and_then(|agent| agent.to_str().ok()).unwrap_or("")
}

/// The newest rules whose keys a client is taken to know. Weir's clients drop unknown fields. From version 4 of the rules on,
/// they name their version, as in `weir-client/4`. The libraries of other languages keep such fields.
fn rules_known_by(agent: &str) -> Rules {
    if agent.starts_with("tonic/") || agent.starts_with("weir-client ") {
        return Rules::V3;
    }
    let rest = agent.strip_prefix("weir-client/");
    let number = rest.and_then(|it| it.split(' ').next()?.parse::<u32>().ok());
    number.and_then(Rules::from_number).unwrap_or(Rules::NEWEST)
}
