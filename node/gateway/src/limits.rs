//! The gateway's bounds, each with its reason. Those that an operator can change are in [`crate::config::Bounds`].

use std::time::Duration;

/// A request's line and headers, past which the answer is 431. A connection also buffers no more than this of an answer.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Headers of a request, past which the answer is 431. SDKs send about twenty, and hyper parses so many without allocating.
pub const HEADERS_MAX: usize = 100;
/// How long an idle connection stays open. A load balancer has to be the side that closes it, and Google's waits for 600 s.
pub const IDLE_MAX: Duration = Duration::from_secs(620);
/// Calls at a time on one connection of HTTP/2, the least that RFC 9113 recommends. Each counts as a connection.
pub const STREAMS_MAX: u32 = 100;
/// The bytes of requests that one connection of HTTP/2 may send unread, which allows 80 Mbit/s across 100 ms.
pub const HTTP2_WINDOW_BYTES: u32 = 1 << 20;
/// How long the rest of a refused body is thrown away. Closing earlier would reset the connection, and with it the refusal.
pub const LINGER_MAX: Duration = Duration::from_secs(30);
/// The silence that ends this sooner. It is also the time for a connection's last bytes to be written.
pub const LINGER_SILENCE: Duration = Duration::from_secs(5);
/// The largest body that is thrown away before its refusal, which keeps the connection open. That costs less than a new one.
pub const DISCARD_BYTES_MAX: u64 = 64 * 1024;
/// Longest wait for such a body. It usually comes with its head.
pub const DISCARD_WITHIN: Duration = Duration::from_millis(20);
/// File descriptors for everything but calls: the cluster, the admin port, refusals, idle upstream connections and files.
pub const FILES_OWN: usize = 160;
/// The gateway refuses to start if its file descriptors allow fewer connections than this, and fewer than are configured.
pub const CONNECTIONS_MIN: usize = 16;
/// One answer may be read on without its caller for so many connections. Each takes a file descriptor of its own.
pub const CONNECTIONS_PER_LEFT_CALL: usize = 4;
/// With more threads than this, the connection to the cluster gets a further one, so that no caller's work delays all asks.
pub const SHARED_THREADS_MAX: usize = 2;
/// One tenant may have one in this many of the waiting calls, and of the bytes of bodies. It takes four to fill a gateway.
pub const TENANT_PART_DIVISOR: usize = 4;
/// The pause that a caller is told if the gateway has no room or time for it. `Retry-After` has no shorter one.
pub const BUSY_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The largest body that is inspected on an event loop, which takes about half a millisecond.
pub const INSPECT_INLINE_BYTES_MAX: usize = 256 * 1024;

/// The lag of an event loop above which it is behind. Streams then stutter, and most grants come too late.
pub const LAG_TARGET: Duration = Duration::from_millis(100);
/// How long a loop must stay behind before it sheds, so that it serves a burst and the backlog of a pause.
pub const SHED_AFTER: Duration = Duration::from_millis(500);
/// A thread with fewer connections never sheds. Its lag has another cause, which refusals would not remove.
pub const SHED_CONNECTIONS_MIN: usize = 32;
/// The time between two samples of the lag while a loop is behind, so that shedding ends as soon as it can.
pub const LAG_SAMPLE_EVERY: Duration = Duration::from_millis(10);
/// The time between two samples otherwise.
pub const LAG_SAMPLE_IDLE_EVERY: Duration = Duration::from_millis(100);

/// How long the cluster's word on a key holds, which bounds the delay of a revocation.
pub const KEY_FRESH_FOR: Duration = Duration::from_secs(5);
/// The age from which a key in use is looked up in the background, so that none of its calls waits for that.
pub const KEY_REFRESH_AFTER: Duration = Duration::from_millis(2_500);
/// How long a known key stays valid while no node answers: time for an operator to react.
pub const KEY_KEPT_FOR: Duration = Duration::from_secs(600);
/// The pause between two look-ups of idle keys, so that these cost the cluster 100 a second at most.
pub const KEY_RECHECK_PAUSE: Duration = Duration::from_millis(10);
/// How long a refused key is remembered. It is short, because a key can be tried just before it is made.
pub const KEY_REFUSED_FOR: Duration = Duration::from_secs(1);
/// How long a look-up may take before what is remembered of its key decides. It is enough to get past a node that hangs.
pub const LOOK_UP_PATIENCE: Duration = Duration::from_secs(1);
/// How long a look-up may take at all. It outlasts an election.
pub const LOOK_UP_WITHIN: Duration = Duration::from_secs(5);
/// Look-ups at a time of keys that are not known to be valid. Connections that have shown an unknown key have as many again.
pub const LOOK_UPS_MAX: usize = 16;
/// How long the look-up of an unknown key keeps its turn, so that guessing costs the cluster 1,600 look-ups a second at most.
pub const UNKNOWN_KEY_PAUSE: Duration = Duration::from_millis(20);
/// Keys that are added to the table between two sweeps, which drop all but the valid ones. They take about a megabyte.
pub const KEYS_PER_SWEEP: usize = 8_192;
/// A call whose key was judged longer ago is judged again before it is sent.
pub const JUDGE_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// The least time that a call has for its admission, even if its caller wants no wait: enough for one ask of a distant leader.
pub const ASK_WITHIN_MIN: Duration = Duration::from_millis(250);
/// Tries of one call at one upstream. By then the cluster has adapted, and SDKs try three times on top of that.
pub const SENDS_MAX: u32 = 3;
/// The twins that have to refuse a request before the others are spared it. One alone may be broken.
pub const TWIN_REFUSALS_MAX: usize = 2;
/// The longest that a call waits for the upstream of its conversation alone, and no longer than half of its time. Another may
/// refuse its signed reasoning, and lacks its cached prompt.
pub const PREFERRED_WAIT_MAX: Duration = Duration::from_secs(10);
/// The pause after a provider's first refusal if it names no wait. It doubles with each.
pub const REFUSED_PAUSE_FIRST: Duration = Duration::from_millis(500);
/// How often a target's priorities, dimensions and upstreams are read anew. With the read itself, a change of them takes five seconds.
pub const POLICY_READ_EVERY: Duration = Duration::from_secs(4);
/// How long one call waits for that, before it goes on with what is known: a round trip to a distant leader.
pub const POLICY_READ_WITHIN: Duration = Duration::from_secs(1);
/// The least time between two reads of a target's policy that refused calls cause. Any caller can have its asks refused, and a policy can be large.
pub const POLICY_READ_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The pause after the first connection that could not be made. It doubles with each.
pub const UNREACHABLE_PAUSE_FIRST: Duration = Duration::from_millis(100);
/// A connection that breaks this soon after a send was being closed already. The time is that of a long round trip.
pub const STALE_WITHIN: Duration = Duration::from_millis(500);
/// The longest error body that is passed on. It is held whole to remove secrets, and some servers repeat the prompt in it.
pub const ERROR_BYTES_MAX: usize = 1 << 20;
/// Longest wait for that body, which usually comes with its head.
pub const ERROR_WITHIN: Duration = Duration::from_secs(10);
/// How long the head of a stream is held back to see whether an error comes before any output. Load balancers bear 60 s of silence.
pub const FIRST_EVENT_WITHIN: Duration = Duration::from_secs(10);
/// The least time for which a silent call's ask for another upstream lasts before its try is billed, if its caller waits that long.
/// It covers an election, or a slow commit.
pub const MOVE_WITHIN_MIN: Duration = Duration::from_secs(5);
/// An `upstream_silence` up to this also bounds the time until a stream's first output. A load balancer would not wait longer.
pub const SILENCE_BEFORE_OUTPUT_MAX: Duration = Duration::from_secs(50);
/// A stream that was silent for a whole such interval gets a comment. Proxies commonly end one after 30 or 60 s.
pub const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(10);
/// The bytes of an answer that are held back until its first output. A stream of `responses` first repeats its instructions and tools twice.
pub const FIRST_EVENT_BYTES_MAX: usize = 256 << 10;
/// The bytes of an answer that are kept to tell whether it is empty. One without output and usage has a few hundred.
pub const VOID_ANSWER_BYTES_MAX: usize = 1 << 10;
/// The kinds of errors that are remembered as an upstream's own. They take 32 KiB, and a broken upstream has one for each model.
pub const ERROR_KINDS_MAX: u64 = 1 << 12;
/// The longest list of models to which a route's own names are added. OpenRouter's has about a megabyte.
pub const MODEL_LIST_BYTES_MAX: usize = 4 << 20;
/// The conversations whose upstream is remembered. They take 2 MiB, and one outlasts about as many later ones.
pub const CONVERSATIONS_MAX: u64 = 1 << 18;
/// How long an answer is read on for its usage, if its caller has left after the model has stopped.
pub const USAGE_WITHIN: Duration = Duration::from_secs(2);
/// How long a stream with a price is read on before that. A caller who leaves earlier has missed much of its answer, and one who has
/// pressed Stop pays for no more than this.
pub const READ_ON_FOR: Duration = Duration::from_secs(30);
/// How long a response in the background is followed for its usage. Deep research, the longest, takes up to an hour.
pub const JOB_FOLLOWED_FOR: Duration = Duration::from_secs(2 * 3600);
/// The responses that are followed at once. Each takes a few kilobytes.
pub const JOBS_MAX: usize = 10_000;
/// Those that are fetched from one upstream at once. One that hangs must not get a connection for each of them.
pub const JOB_POLLS_MAX: usize = 64;
/// The least pause before one is fetched again.
pub const JOB_POLL_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause is its age divided by this. So it is fetched about 150 times at most, and is billed soon after its end.
pub const JOB_POLL_PAUSE_DIVISOR: u32 = 20;
/// The time for one such fetch, which asks for no work.
pub const JOB_POLL_WITHIN: Duration = Duration::from_secs(30);
/// The longest such response. A report with a few images has some megabytes.
pub const JOB_ANSWER_BYTES_MAX: usize = 16 << 20;
/// Bytes of gzip or deflate that are decoded at once. They give a megabyte at most.
pub const INFLATE_STEP_BYTES: usize = 1024;
/// Bytes that are decoded from zstd at once.
pub const ZSTD_STEP_BYTES: usize = 64 * 1024;
/// The largest answer in zstd, which is held whole before it is decoded. It is enough for a batch of embeddings.
pub const ZSTD_ANSWER_BYTES_MAX: usize = 16 << 20;

/// The interval at which the files of keys and certificates are read, and a silent cluster is asked at the start.
pub const UPKEEP_EVERY: Duration = Duration::from_secs(1);
/// Time for the calls of a stopping gateway to hand their releases to the client: a little more than one try takes.
pub const CUT_WITHIN: Duration = Duration::from_secs(3);
/// How often a draining gateway looks whether its reports have arrived. It delays a stop by no more than this.
pub const DELIVERY_CHECK_EVERY: Duration = Duration::from_millis(100);
/// Series of the counter of requests. Further ones have `other` as their model, tenant and key.
pub const REQUEST_SERIES_MAX: usize = 4_096;
/// Models that have series of their own.
pub const MODEL_LABELS_MAX: usize = 512;
/// With so many, a further model needs a call that succeeds. Invented names thus cannot take the place of real ones.
pub const UNPROVEN_MODEL_LABELS_MAX: usize = 64;
/// Bytes of a caller's name for something in a metric or a log line, as many as a node takes.
pub const SHOWN_NAME_BYTES_MAX: usize = 128;

/// The bytes of a tenant, a priority, a model or a label's value. The cluster takes no longer name, and a cut one could be another's.
pub const LABEL_BYTES_MAX: usize = 128;
/// The labels that a route and its callers can give a call. The gateway needs the other three for the provider, the model and the key.
pub const ROUTE_LABELS_MAX: usize = weir_admission::limits::LABELS_MAX - 3;
/// The bytes of a caller's text that a refusal repeats, which is enough for any valid name.
pub const QUOTED_BYTES_MAX: usize = 200;
/// The longest wait for which a refusal lets SDKs retry. They ignore a longer `Retry-After`, and would come back in vain.
pub const RETRY_ADVISED_MAX: std::time::Duration = std::time::Duration::from_secs(60);
/// The segments of a path. Vertex AI's have a dozen, and a file's path in a repository may have more.
pub const PATH_SEGMENTS_MAX: usize = 64;
/// How often a segment is decoded in the search for dot segments. No client needs so many layers.
pub const PATH_DECODINGS_MAX: usize = 4;
/// The keys at the top of a body, or in one of its settings. They are kept to find repeated ones, and no API has a hundred.
pub const JSON_KEYS_MAX: usize = 256;
/// The bytes of a key in an object whose keys the API defines.
pub const JSON_KEY_BYTES_MAX: usize = 256;
/// The bytes of a string in a body that is decoded as a name or a URL. Signed URLs have a few thousand.
pub const JSON_NAME_BYTES_MAX: usize = 8 * 1024;
/// How often a body may name its model, and how many sealed ids it may have, since each place is kept. Anthropic's batches have at most so many requests.
pub const MODEL_MENTIONS_MAX: usize = 100_000;
/// How many values of a body may lie on the way to an upstream's `drop` and `set`, since each is kept and may grow. A conversation
/// of a million tokens has a few thousand.
pub const ADAPTED_VALUES_MAX: usize = 100_000;
/// The memory that each such place counts for: its entry, and two edits with the longest name.
pub const MENTION_BYTES: usize = 384;
/// The texts of a system prompt and a first message that tell a conversation. Those of an agent have about ten.
pub const OPENING_TEXTS_MAX: usize = 64;
/// The parts of a form, since each place is kept.
pub const FORM_PARTS_MAX: usize = 1_024;
/// The bytes of the headers of a form's part, which have little more than a file's name.
pub const FORM_HEAD_BYTES_MAX: usize = 4 * 1024;
/// The window of a body in zstd, which its decoder holds. RFC 9659 sets this bound for HTTP.
pub const ZSTD_WINDOW_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// The frames of a compressed body. Each costs a new decoder, even if it is empty.
pub const ENCODED_FRAMES_MAX: usize = 1_024;
/// The bytes that are decoded at a time, on the stack.
pub const DECODED_STEP_BYTES: usize = 16 * 1024;
/// The bytes of a prompt's text for each token of its lower bound, as in the clients' estimate.
pub const TEXT_BYTES_PER_TOKEN_MAX: u64 = 8;
/// The same for its upper bound.
pub const TEXT_BYTES_PER_TOKEN_USUAL: u64 = 4;
/// The bytes of an inline document's base64 for each token, until the provider has counted the input. A page of a
/// PDF has roughly 64 kB of base64 and 2,000 tokens.
pub const DOCUMENT_BYTES_PER_TOKEN: u64 = 32;
/// The most tokens that a call's documents count for, and what input that the provider adds counts for. It is a usual context
/// window, and scans have many bytes for few tokens.
pub const DOCUMENT_TOKENS_MAX: u64 = 200_000;
/// The output that an overdraft reserves for each image. The largest have about 7,000 tokens, which may cost four times the plain price.
pub const IMAGE_TOKENS_MAX: u64 = 32_768;
/// An error quotes its request if that has the first so many bytes of the message. No phrase that a profile believes is shorter.
pub(crate) const QUOTED_BYTES: usize = 16;
/// The output that prepaid credit with an overdraft reserves for an answer without a maximum. No model of the large providers gives more.
pub const MODEL_OUTPUT_TOKENS_MAX: u64 = 128_000;
/// The same for a limit that resets. Few answers are longer, and a budget of $20 still lets a hundred calls of a usual model run at once.
pub const LONG_OUTPUT_TOKENS: u64 = 16_384;
/// How often a gateway tells the nodes of new refusals, so that an operator finds one within ten seconds.
pub const REPORT_EVERY: Duration = Duration::from_secs(2);
/// How often it reports although nothing is new, so that its silence means something.
pub const REPORT_AT_LEAST_EVERY: Duration = Duration::from_secs(8);
/// The kinds of refusal that are remembered of one key, and of all. A flood then displaces only its own key's.
pub const REFUSALS_MAX: (usize, usize) = (32, 160);
/// As much of a refusal's message as is remembered. With the names, all refusals then fit into a report.
pub const REFUSAL_MESSAGE_BYTES_MAX: usize = 640;
/// How long a refusal is remembered, so that one of last night is still there.
pub const REFUSAL_MEMORY: Duration = Duration::from_secs(24 * 3600);
/// How long a refusal waits for something that only improves its message: the caller's key, or its quota.
pub const REFUSAL_LOOKUP_WITHIN: Duration = Duration::from_millis(500);
/// The least time between two reads of one quota, so that a flood of refusals causes few.
pub const QUOTA_EVERY: Duration = Duration::from_millis(200);
/// How long a read counts towards the next bound.
pub const QUOTA_MEMORY: Duration = Duration::from_secs(1);
/// The most quotas that are read in that time for one key, and for all.
pub const QUOTAS_MAX: (usize, usize) = (32, 256);
/// How long a download may take, with all its redirects. A table of prices has a few megabytes.
pub const DOWNLOAD_WITHIN: Duration = Duration::from_secs(30);
/// How long a browser may keep the answer to a preflight: short enough that an origin which was removed soon stops calling.
pub const PREFLIGHT_KEPT_FOR: Duration = Duration::from_secs(600);
/// The redirects that a download follows, as browsers once did.
pub const DOWNLOAD_REDIRECTS_MAX: usize = 5;
/// The bytes of an unfinished event that are held back in case it is the usage, which has less than a tenth of that.
pub const USAGE_EVENT_BYTES_MAX: usize = 16 * 1024;
/// The bytes of the shortest secret that answers are searched for. A shorter one is a placeholder, and would match anywhere.
pub const SECRET_BYTES_MIN: usize = 4;
/// The same outside an error. Placeholders such as `EMPTY` and `not-needed` are words that a model may well write.
pub const SECRET_IN_SUCCESS_BYTES_MIN: usize = 12;
/// The bytes of the shortest id of an account that is hidden in an error. Shorter words with a digit are amounts and versions.
pub const ACCOUNT_ID_BYTES_MIN: usize = 8;
/// The characters of a secret for seals, at least: 128 bits in hexadecimal.
pub const SEAL_SECRET_BYTES_MIN: usize = 32;
/// The secrets that are accepted at a time. A rotation needs two, and an id with a wrong seal costs one HMAC for each.
pub const SEAL_SECRETS_MAX: usize = 4;
/// The bytes of an id that gets a seal. The longest, Google's, have about 150.
pub const SEALED_ID_BYTES_MAX: usize = 1_024;
/// The bytes of the keys that lead to such an id, and so also its depth. The longest built-in place has 48.
pub const SEALED_PLACE_BYTES_MAX: usize = 128;

// The file, and the defaults of its keys.

/// Bytes of the gateway's file. Thousands of models fit, and it ends the reading of an endless pipe.
pub const CONFIG_FILE_BYTES_MAX: usize = 4 << 20;
/// Dots and opening brackets in the gateway's file. Each can open a table, for which the parser takes nearly 2 kB, and a
/// gateway parses its file again while it serves calls.
pub const CONFIG_OPENINGS_MAX: usize = 100_000;
/// Bytes of a file with secrets. It holds dozens of AWS's profiles with their session tokens.
pub const KEY_FILE_BYTES_MAX: usize = 64 << 10;
/// Default of `wait_max`. It stays below the 60 s after which boto3 and common load balancers give up.
pub const WAIT_MAX_DEFAULT: Duration = Duration::from_secs(30);
/// Default of `drain_after`. A load balancer needs a few seconds to notice that `/readyz` fails.
pub const DRAIN_AFTER_DEFAULT: Duration = Duration::from_secs(5);
/// Default of `drain_max`. The SDKs wait that long for an answer.
pub const DRAIN_MAX_DEFAULT: Duration = Duration::from_secs(600);
/// Default of `limits.body_max`, in bytes. Anthropic takes no larger request.
pub const BODY_BYTES_DEFAULT: usize = 32 << 20;
/// Default of `limits.bodies_max`, in bytes. A tenant's quarter holds eight of the largest bodies.
pub const BODIES_BYTES_DEFAULT: usize = 1 << 30;
/// Default of `limits.waiting_max`. Half of the connections are left for calls that run.
pub const WAITING_DEFAULT: usize = 10_000;
/// Default of `limits.connections_max`. Each takes some tens of kilobytes, with its upstream's.
pub const CONNECTIONS_DEFAULT: usize = 20_000;
/// Default of `limits.head_timeout`. A head is a few packets, so this allows for several retransmissions.
pub const HEAD_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Default of `limits.body_timeout`. The largest body then needs 5 Mbit/s.
pub const BODY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
/// Default of `limits.connect_timeout`, as in OpenAI's and Anthropic's SDKs.
pub const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Default of `limits.upstream_silence`. A model may reason for minutes before its first byte.
pub const UPSTREAM_SILENCE_DEFAULT: Duration = Duration::from_secs(600);
/// Default of `limits.reader_silence`. A caller that reads nothing holds a grant and two connections.
pub const READER_SILENCE_DEFAULT: Duration = Duration::from_secs(60);
/// The longest time in the file. No call lasts a day, so a longer one has the wrong unit.
pub const SETTING_TIME_MAX: Duration = Duration::from_secs(86_400);
/// The shortest timeout in the file, which is the resolution of the timers.
pub const SETTING_TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// The largest count in the file. Linux gives a process about a million descriptors.
pub const SETTING_COUNT_MAX: usize = 1_000_000;
/// The largest `limits.body_max`, in bytes. A body is held in one piece.
pub const BODY_SETTING_MAX: usize = 1 << 30;
/// The largest `limits.bodies_max`, in bytes. More than a machine's memory would be no bound.
pub const BODIES_SETTING_MAX: usize = 1 << 40;

// Upstreams.

/// Default of an upstream's `idle_timeout`. Load balancers close idle connections after 60 s, and a request that crosses that
/// is lost.
pub const UPSTREAM_IDLE_DEFAULT: Duration = Duration::from_secs(50);
/// Unused connections that one thread keeps to one host. After a burst the others give their descriptors back.
pub const UPSTREAM_IDLE_CONNECTIONS_MAX: usize = 1024;
/// Bytes that a connection to an upstream reads at once, which also bounds an answer's head. Its buffer begins with 8 KiB and
/// grows only while reads fill it, which those of a stream of tokens do not.
pub const UPSTREAM_BUFFER_BYTES_MAX: usize = 32 << 10;
/// The silence before each of TCP's probes. NAT gateways forget a connection after four minutes, while a model may reason longer.
pub const UPSTREAM_KEEPALIVE: Duration = Duration::from_secs(30);
/// Unanswered probes after which an upstream's connection counts as broken. One or two may just be lost.
pub const UPSTREAM_KEEPALIVE_PROBES: u32 = 3;
/// Keys of one upstream that are kept out of answers, with the present one. A call outlasts few rotations.
pub const KEYS_REMEMBERED: usize = 4;
/// How often `key_command` runs if its output does not say when the key expires. Clouds' tools give a token that lasts minutes more.
pub const KEY_COMMAND_EVERY: Duration = Duration::from_secs(60);
/// The longest time between two runs, so that a revoked key is replaced.
pub const KEY_COMMAND_EVERY_MAX: Duration = Duration::from_secs(900);
/// The time that it has. Clouds' tools take a few seconds.
pub const KEY_COMMAND_WITHIN: Duration = Duration::from_secs(30);
/// The pause after it has failed or its key was refused, which leaves many tries within the rest of a key's life.
pub const KEY_COMMAND_RETRY_AFTER: Duration = Duration::from_secs(5);
/// Bytes of a body that are hashed for a signature on the thread that serves, which takes under a millisecond.
pub const SIGNED_IN_PLACE_BYTES_MAX: usize = 256 << 10;

/// Overdue calls since its last answer with which an upstream hangs. One or two may just be hard, or have lost their connection.
pub const OVERDUE_UNTIL_HANGING: usize = 3;
/// A call is overdue after so many times as long as the slowest recent success. A busy provider is often twice as slow.
pub const OVERDUE_FACTOR: u32 = 3;
/// No call is overdue sooner. It leaves time for a new connection and a lost packet.
pub const OVERDUE_AFTER_MIN: Duration = Duration::from_secs(3);
/// The time in which a quick model writes a token. A call that is no stream has at least that for each token that it permits.
pub const WRITING_TIME_PER_TOKEN: Duration = Duration::from_millis(10);
/// The most that those tokens count for, since most calls permit far more than they get.
pub const WRITING_TIME_MAX: Duration = Duration::from_secs(60);
/// The least time for which a slow success is remembered, so that rare reasoning calls still count as usual.
pub const HANG_MEMORY: Duration = Duration::from_secs(1_800);
/// The time between two probes of the upstreams that hang, as for those that the cluster has found down.
pub const HANG_PROBE_EVERY: Duration = Duration::from_secs(5);
/// How much longer the tenant of the last probe waits for the next, so that its own slow calls cannot hide a recovery from others.
pub const HANG_PROBE_TURN: Duration = Duration::from_secs(1);
/// While a probe is due, one ask in this time may become it. Until its grant, nobody knows where the cluster sends it.
pub const HANG_OFFER_EVERY: Duration = Duration::from_millis(100);
/// The kinds of calls that are watched for hangs. Each takes about a kilobyte, and a model has a few.
pub const HANG_KINDS_MAX: usize = 4_096;

/// The bytes at the start of a stream that tell its format, after a byte order mark and some blank lines.
pub const STREAM_FORMAT_BYTES: usize = 16;

/// The bytes at the end of a stream in which its usage is looked for. That event has about half as many.
pub const FINAL_USAGE_BYTES_MAX: usize = 1024;

/// The bytes at the start of Gemini's stream in which a blocked prompt is looked for. Its only event has under half as many.
pub const BLOCKED_PROMPT_BYTES: usize = 4096;

/// The bytes that a second of compressed sound is taken to have. Recorders write 64 to 128 kbit/s.
pub(crate) const SOUND_BYTES_PER_SECOND: u64 = 12_000;

/// The least and the most bytes a second that a WAVE file is believed: those of a telephone, and of 48 kHz in stereo.
pub(crate) const WAVE_BYTES_PER_SECOND: (u64, u64) = (8_000, 192_000);
