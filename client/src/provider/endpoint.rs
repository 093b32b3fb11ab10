//! What the host and the path of a request say: the provider, perhaps the model, and the kind of work.

use crate::common::{AZURE_HOSTS, HOSTS};
use percent_encoding::percent_decode_str;

/// The profile of a well-known host.
pub(super) fn profile_of(host: &str) -> Option<&'static str> {
    let host = host.to_ascii_lowercase();
    HOSTS.iter().find(|it| fits(&host, it.0)).map(|it| it.1)
}

fn fits(host: &str, pattern: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(end) => host.ends_with(end),
        None => host == pattern,
    }
}

/// True if the provider's limits count what a call may use. Without a maximum in the request, they reserve no output.
pub(super) fn counts_reservations(provider: &str) -> bool {
    let host = provider.to_ascii_lowercase();
    provider == "azure" || AZURE_HOSTS.iter().any(|it| fits(&host, it))
}

/// What a request asks a model to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// The model writes an answer.
    Generates,
    /// The model only reads, as for embeddings.
    Reads,
    /// Nothing: tokens are counted, under other limits than the model's.
    Counts,
    /// The path does not say.
    Unknown,
}

/// The work that the end of a path names.
pub(super) fn work_of(path: &str) -> Work {
    let path = path.trim_end_matches('/');
    // Vertex AI counts for Anthropic's models as if that were a model.
    if path.ends_with("/count-tokens:rawPredict") {
        return Work::Counts;
    }
    let last = path.rsplit(['/', ':']).next();
    match last.unwrap_or_default() {
        "completions" | "responses" => Work::Generates,
        "embeddings" | "embed" | "embedContent" | "batchEmbedContents" | "moderations" | "ocr"
        | "rerank" | "speech" | "generations" => Work::Reads,
        "count_tokens" | "count-tokens" | "countTokens" | "input_tokens" | "tokenize" => {
            Work::Counts
        }
        _ => Work::Unknown,
    }
}

/// True if a path cancels or changes an earlier call, whose usage its response repeats.
pub(super) fn is_about_stored_answer(path: &str) -> bool {
    let Some((parent, last)) = path.trim_end_matches('/').rsplit_once('/') else {
        return false;
    };
    let method = last.rsplit(':').next().unwrap_or_default();
    matches!(method, "cancel" | "fetchPredictOperation") || parent.ends_with("/chat/completions")
}

/// True if a request to this path only stores or changes something, or counts tokens, whatever its method is.
pub(super) fn is_housekeeping(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    let stores = matches!(
        path.rsplit('/').next(),
        Some(
            "files"
                | "uploads"
                | "file_batches"
                | "vector_stores"
                | "containers"
                | "assistants"
                | "threads"
        )
    );
    stores
        || path.contains("/uploads/")
        || (path.contains("/threads/") && path.ends_with("/messages"))
        || is_about_stored_answer(path)
        || work_of(path) == Work::Counts
}

/// True if a `GET` of this path opens a WebSocket to a model.
pub(super) fn opens_session(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    path.ends_with("/realtime") || path.ends_with("/responses") || path.contains("/ws/")
}

/// True if a path of Gemini, Vertex AI or Bedrock starts work that ends later. Other providers say so in their answers.
pub(super) fn starts_job(path: &str) -> bool {
    matches!(
        path.trim_end_matches('/').rsplit(['/', ':']).next(),
        Some(
            "batchGenerateContent"
                | "asyncBatchEmbedContent"
                | "predictLongRunning"
                | "batchPredictionJobs"
                | "model-invocation-job"
                | "async-invoke"
        )
    )
}

/// True if a path of any well-known provider starts work that ends later, or lists such work.
pub(super) fn may_start_job(path: &str) -> bool {
    let path = path.trim_end_matches('/');
    starts_job(path) || path.ends_with("/batches") || path.ends_with("/batch/jobs")
}

/// True for an endpoint of OpenAI or Vertex AI that keeps a call in one region, which may cost more. Gemini 2 costs the same
/// everywhere.
pub(super) fn is_regional(host: &str, path: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let is_of_vertex = host.ends_with("-aiplatform.googleapis.com")
        || (host.starts_with("aiplatform.") && host.ends_with(".rep.googleapis.com"));
    (is_of_vertex && !path.contains("/models/gemini-2."))
        || (host.ends_with(".api.openai.com") && host != "mtls.api.openai.com")
}

/// True if a path takes sound or images for a model, which come in a form.
pub(super) fn takes_media(path: &str) -> bool {
    let parts = ["/audio/", "/images/", "/videos", "/speech-to-text"];
    parts.iter().any(|it| path.contains(it))
}

/// The model in a query, for the paths that are known to name it there.
pub(super) fn model_in_query(path: &str, query: &str) -> Option<String> {
    let is_known = takes_media(path) || path.ends_with("/listen") || path.ends_with("/speak");
    let model = query.split('&').find_map(|it| it.strip_prefix("model="));
    model.filter(|_| is_known).map(decoded)
}

/// The model in a path of Azure, Gemini, Bedrock or Cloudflare.
pub(super) fn model_of(path: &str) -> Option<String> {
    let azure = || {
        let (_, rest) = path.split_once("/openai/deployments/")?;
        Some(rest.split_once('/')?.0)
    };
    let gemini = || {
        let (_, rest) = (path.rsplit_once("/models/")).or(path.split_once("/tunedModels/"))?;
        let (model, method) = rest.rsplit_once(':')?;
        let is_call = method.ends_with("Content")
            || method.ends_with("Contents")
            || method.to_ascii_lowercase().contains("predict");
        (is_call && !is_about_stored_answer(path)).then_some(model)
    };
    let bedrock = || {
        let (model, method) = path.split_once("/model/")?.1.rsplit_once('/')?;
        (method.starts_with("converse") || method.starts_with("invoke")).then_some(model)
    };
    let cloudflare = || Some(path.split_once("/ai/run/")?.1);
    let model = azure().or_else(gemini).or_else(bedrock);
    model.or_else(cloudflare).map(decoded)
}

/// The resource of GitHub that a path belongs to, unless that is the core one. Each has its own limit, as models do.
pub(super) fn github_resource_of(path: &str) -> Option<&'static str> {
    // GitHub Enterprise Server has its API under these prefixes.
    let path = path
        .trim_start_matches("/api/v3")
        .trim_start_matches("/api");
    match path.trim_end_matches('/') {
        "/graphql" => Some("graphql"),
        "/search/code" => Some("code_search"),
        path => path.starts_with("/search/").then_some("search"),
    }
}

/// Decodes percent-encoding, which the ids and ARNs of Bedrock have.
fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
