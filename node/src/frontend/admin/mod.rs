//! The gRPC services for operators.
//!
//! They only translate. Each method takes the caller that the access layer has identified, passes the fields of its request
//! to the method of [`Admin`] with the same name, and wraps the result. Authorization, validation and auditing all happen
//! there, so that another frontend gets them by calling the same methods.
//!
//! What is left here belongs to gRPC itself: the limits on the size of messages, the bound on `large_responses` that clients
//! do not read, and `reflection`.
//!
//! The HTTP API has the same messages. It calls these services with `encoded` ones, on its own node or `forwarded` to another.

mod access;
mod accounts;
mod audit;
mod backup;
mod cluster;
mod encoded;
mod forwarded;
mod history;
mod large_responses;
mod members;
mod overview;
mod reflection;
mod targets;
mod tenants;

pub(crate) use self::encoded::{call, descriptor_of, schema};
pub(crate) use self::forwarded::peer_service;
pub(crate) use self::large_responses::ResponseBudget;

use self::large_responses::LargeResponses;
use crate::admin::Admin;
use crate::limits::{ANSWER_BYTES_MAX, CLIENT_MESSAGE_BYTES_MAX, POLICY_MESSAGE_BYTES_MAX};
use tonic::service::Routes;
use weir_proto::v1::access_service_server::AccessServiceServer;
use weir_proto::v1::accounts_service_server::AccountsServiceServer;
use weir_proto::v1::audit_service_server::AuditServiceServer;
use weir_proto::v1::backup_service_server::BackupServiceServer;
use weir_proto::v1::cluster_service_server::ClusterServiceServer;
use weir_proto::v1::gateways_service_server::GatewaysServiceServer;
use weir_proto::v1::history_service_server::HistoryServiceServer;
use weir_proto::v1::keys_service_server::KeysServiceServer;
use weir_proto::v1::liveness_service_server::LivenessServiceServer;
use weir_proto::v1::members_service_server::MembersServiceServer;
use weir_proto::v1::overview_service_server::OverviewServiceServer;
use weir_proto::v1::policies_service_server::PoliciesServiceServer;
use weir_proto::v1::replay_service_server::ReplayServiceServer;
use weir_proto::v1::shares_service_server::SharesServiceServer;
use weir_proto::v1::spend_service_server::SpendServiceServer;
use weir_proto::v1::targets_service_server::TargetsServiceServer;
use weir_proto::v1::tenants_service_server::TenantsServiceServer;

/// Implements each of the services.
struct AdminService(Admin);

/// Adds all services for operators to those of the client port.
pub(crate) fn add_to(routes: Routes, admin: &Admin) -> Routes {
    let service = || AdminService(admin.clone());
    let small = CLIENT_MESSAGE_BYTES_MAX;
    let access = AccessServiceServer::new(service()).max_decoding_message_size(small);
    let audit = AuditServiceServer::new(service()).max_decoding_message_size(small);
    let backup = BackupServiceServer::new(service()).max_decoding_message_size(small);
    let cluster = ClusterServiceServer::new(service()).max_decoding_message_size(small);
    let gateways = GatewaysServiceServer::new(service())
        .max_decoding_message_size(crate::limits::GATEWAY_REPORT_BYTES_MAX + small);
    let keys = KeysServiceServer::new(service()).max_decoding_message_size(small);
    let liveness = LivenessServiceServer::new(service()).max_decoding_message_size(small);
    let members = MembersServiceServer::new(service()).max_decoding_message_size(small);
    let history = HistoryServiceServer::new(service())
        .max_decoding_message_size(small)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let shares = SharesServiceServer::new(service())
        .max_decoding_message_size(small)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let spend = SpendServiceServer::new(service())
        .max_decoding_message_size(small)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let targets = TargetsServiceServer::new(service())
        .max_decoding_message_size(POLICY_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let overview = OverviewServiceServer::new(service())
        .max_decoding_message_size(small)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let policies = PoliciesServiceServer::new(service())
        .max_decoding_message_size(POLICY_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let replay =
        ReplayServiceServer::new(service()).max_decoding_message_size(POLICY_MESSAGE_BYTES_MAX);
    // A page of a ledger is smaller than a policy.
    let accounts = AccountsServiceServer::new(service())
        .max_decoding_message_size(POLICY_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let tenants = TenantsServiceServer::new(service())
        .max_decoding_message_size(small)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    let routes = routes
        .add_service(LargeResponses::new(tenants, &[]).seldom_large(tenants::PAGES))
        .add_service(LargeResponses::new(accounts, accounts::LARGE))
        .add_service(LargeResponses::new(access, access::LARGE))
        .add_service(LargeResponses::new(gateways, overview::LARGE_OF_GATEWAYS))
        .add_service(LargeResponses::new(keys, access::LARGE_OF_KEYS))
        .add_service(LargeResponses::new(audit, audit::LARGE))
        .add_service(LargeResponses::new(overview, overview::LARGE))
        .add_service(backup)
        .add_service(cluster)
        .add_service(liveness)
        .add_service(members)
        .add_service(policies)
        .add_service(replay)
        .add_service(LargeResponses::new(history, history::LARGE))
        .add_service(LargeResponses::new(shares, history::LARGE))
        .add_service(LargeResponses::new(spend, history::LARGE))
        .add_service(
            LargeResponses::new(targets, targets::LARGE).seldom_large(targets::SELDOM_LARGE),
        );
    reflection::add_to(routes)
}
