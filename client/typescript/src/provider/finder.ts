/**
 * Picks usage, errors and the names of the model and the service tier from the tokens of a body's documents. It also
 * measures their output, and notices the last event of a stream.
 *
 * A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly
 * in it, such as the `message` of Anthropic's first event. Only choices, output and searches are looked for further down.
 */

import { NAME_BYTES_MAX, OUTPUT_DEPTH_MAX, SEARCH_QUERIES_MAX } from "../limits.js";
import { objectOf, own, textOf, type Json } from "../util/index.js";
import { emptyObject, Excerpt } from "./excerpt.js";
import { unescaped, type Sink, type Token } from "./lexer.js";
import { hasNoNewText, placeOf, TextSize, type Container, type Place } from "./output.js";
import { isWord, namesTier, tierIn } from "./redact.js";
import { addExtra, Choices, countsAnything, isExtra, merge, Searches, usageIn } from "./usage.js";

const FIRST_EVENTS = ["message_start", "response.created"];
const LAST_EVENTS =
  /^(message_stop|response\.(completed|incomplete|failed)|interaction\.completed?|(transcript\.text|speech\.audio)\.done|image_(generation|edit)\.completed)$/;
/** Fields that tell why a model has stopped. */
const STOP_REASONS = ["finish_reason", "finishReason", "stop_reason", "stopReason"];

/** Only the last event of Bedrock's `invoke-with-response-stream` has this field. */
const INVOCATION_METRICS = "amazon-bedrock-invocationMetrics";
export const USAGE_FIELDS = ["usage", "usageMetadata", "usage_info", "meta", INVOCATION_METRICS];

/**
 * The containers that matter apart from output, by their parent's role and their own name. The items of an array have no
 * name, and the name of an array ends in `[]`.
 */
const ROLES: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  document: {
    // Objects in an event that describe the whole answer.
    message: "answer",
    response: "answer",
    interaction: "answer",
    "choices[]": "choices",
    "candidates[]": "choices",
    "generations[]": "choices",
    "output[]": "output",
  },
  choices: { "": "choice" },
  // Gemini's searches, and its sources that are places in Google Maps.
  choice: { groundingMetadata: "grounding" },
  grounding: { "webSearchQueries[]": "queries", "groundingChunks[]": "sources" },
  sources: { "": "source" },
  source: { maps: "maps" },
  // The calls of tools in OpenAI's Responses API.
  answer: { "output[]": "output" },
  output: { "": "item" },
  item: { action: "action", environment: "environment" },
};

/** What is known of the document that is being read. */
class Document {
  readonly output = new TextSize();
  type = "";
  hasUsage = false;
  /** True if it is the last event, whose usage may be yet to come. */
  isLast = false;
  /** True if it is an object that the provider keeps, and if the provider still works on that. */
  isJob = false;
  isPending = false;
}

export class Finder implements Sink {
  usage = emptyObject();
  /** True if a usage object was too long to be kept whole, so that the call may have used more. */
  isUsageCut = false;
  /** The last error, as a document. */
  error: Json | undefined;
  model: string | undefined;
  serviceTier: string | undefined;
  outputBytes = 0;
  readonly searches = new Searches();
  /** Gemini's search queries, of which Google bills each different one once. Only their number is passed on. */
  readonly queries = new Set<string>();
  /** True if Gemini's answer rests on Google Maps, which has a fee. */
  hasMaps = false;
  /** The last `tool_usage` of OpenAI's Responses API that has counted anything. */
  tools: Json | undefined;
  /** The names of what the answer shows beside its usage, and what may have a fee. */
  readonly extras = new Set<string>();
  readonly choices = new Choices();
  /** True if the usage is from the choices, because the answer as a whole has had none. */
  isUsageOfChoices = false;
  /** How far a stream has got, if its events say so. `counted`: all choices so far have stopped, and a usage has followed. */
  progress: "begun" | "counted" | "finished" | undefined;
  /** True if the body has several documents, or an array of them. */
  hasSeveral = false;
  /** True if the body describes a batch, whose usage is that of other calls. */
  isBatch = false;
  /** True if the provider goes on with the call when nobody reads its answer. */
  isDetached = false;
  /** True while documents are errors as a whole, by the status or the name of the event. */
  expectsError: boolean;
  readonly #keepsQuotes: boolean;
  #isInArray = false;
  /** True in GraphQL's list of errors. */
  #isInErrors = false;
  /** True once the model has said why it stopped. The next usage is then the final one. */
  #hasStopped = false;
  /** The document and what is open in it. An excerpt keeps its own. */
  #open: Container[] = [];
  #document: Document | undefined;
  /** The field whose value comes next. */
  #field = "";
  #excerpt: Excerpt | undefined;
  #excerptField = "";

  constructor(expectsError: boolean, keepsQuotes: boolean) {
    [this.expectsError, this.#keepsQuotes] = [expectsError, keepsQuotes];
  }

  take(token: Token, raw: string): boolean {
    if (this.#excerpt) {
      if (token !== "close" || !this.#excerpt.isAtTop()) return this.#excerpt.take(token, raw);
      this.#keep(this.#excerpt);
      return true;
    }
    const [field, place] = [this.#field, placeOf(this.#field, this.#open.at(-1))];
    this.#field = token === "key" ? raw : "";
    if (token === "{") return this.#openObject(field, place);
    if (token === "[") return this.#openArray(field, place);
    if (place === "whole" && (token === "key" || token === "atom")) this.#document?.output.add(raw);
    if (token === "close") this.#close();
    else if (token === "text") this.#text(field, raw);
    else if (token === "atom") this.#atom(field, raw);
    return true;
  }

  pass(part: string): void {
    const place = this.#excerpt ? "elsewhere" : placeOf(this.#field, this.#open.at(-1));
    if (place === "generated" || place === "whole") this.#document?.output.add(part);
  }

  /** Ends the JSON wherever it is. Half an error is kept, and half a usage is not. */
  breakOff(): void {
    if (this.#excerpt && !this.#excerpt.isUsage) this.#keep(this.#excerpt);
    if (this.#open.length > 0) this.#countOutput();
    [this.#excerpt, this.#open, this.#field] = [undefined, [], ""];
    this.#isInArray = this.#isInErrors = false;
  }

  /** That of the innermost open container. */
  get #role(): string | undefined {
    return this.#open.at(-1)?.role;
  }

  /** True in a document, or in an object directly in it. */
  #isNearTop(): boolean {
    return this.#open.length === 1 || (this.#open.length === 2 && !this.#open[1]?.isArray);
  }

  #describesAnswer(): boolean {
    return this.#role === "document" || this.#role === "answer";
  }

  /** The usage of a choice counts only while the answer as a whole has none. */
  #keepUsage(document: Document, usage: Json): void {
    const isOfChoice = this.#role === "choice";
    if (isOfChoice && !this.isUsageOfChoices && Object.keys(this.usage).length > 0) return;
    if (this.isUsageOfChoices && !isOfChoice) this.usage = emptyObject();
    this.isUsageOfChoices = isOfChoice;
    merge(this.usage, usage);
    document.hasUsage = true;
    document.isLast ||= this.#excerptField === INVOCATION_METRICS;
  }

  #keep(excerpt: Excerpt): void {
    const fields = excerpt.finish();
    this.#excerpt = undefined;
    if (excerpt.isUsage) {
      const usage = usageIn(this.#excerptField, fields);
      this.isUsageCut ||= excerpt.isCut && this.#excerptField !== "meta";
      if (this.isBatch || !this.#document || Object.keys(usage).length === 0) return;
      if (this.#excerptField !== "tool_usage") this.#keepUsage(this.#document, usage);
      else if (countsAnything(usage)) this.tools = usage;
    } else if (Object.keys(fields).length > 0 && (!this.#isInErrors || isThrottle(fields))) {
      this.error = this.#open.length === 0 ? fields : { error: fields };
    }
  }

  #openArray(field: string, place: Place): boolean {
    if (this.#open.length === 0) return !this.#isInArray && (this.#isInArray = this.hasSeveral = true);
    if (this.#isInErrors) return false;
    if (this.#open.length === 1 && field === "errors") return (this.#isInErrors = true);
    return this.#enter(field, true, place);
  }

  #openObject(field: string, place: Place): boolean {
    const isDocument = this.#open.length === 0;
    if (this.#isInErrors || (isDocument ? this.expectsError : this.#isNearTop() && field === "error")) {
      this.#excerpt = new Excerpt("error", this.#keepsQuotes);
    } else if (isDocument) {
      this.hasSeveral ||= this.#document !== undefined;
      this.#document = new Document();
      this.#open.push({ name: "", isArray: false, place: "leads", role: "document" });
    } else if (field === "tool_usage" && this.#describesAnswer()) {
      [this.#excerpt, this.#excerptField] = [new Excerpt("tools", false), field];
    } else if (this.#isNearTop() ? USAGE_FIELDS.includes(field) : field === "usage" && this.#role === "choice") {
      // Moonshot's streams have it only in a choice.
      [this.#excerpt, this.#excerptField] = [new Excerpt("usage", false), field];
    } else {
      if (this.#isNearTop() && isExtra(field)) addExtra(this.extras, field);
      return this.#enter(field, false, place);
    }
    return true;
  }

  #enter(name: string, isArray: boolean, given: Place): boolean {
    // Ollama has its text in `response`, and others the whole answer, which repeats the output.
    const leads = this.#open.length <= OUTPUT_DEPTH_MAX && !(name === "response" && given === "generated");
    const place = leads ? given : "elsewhere";
    const role = own(own(ROLES, this.#role ?? ""), isArray ? `${name}[]` : name);
    if (place === "elsewhere" && (isArray || this.#open.length > 1) && !role) return false;
    this.#open.push({ name, isArray, place, role });
    if (role === "choice") this.choices.open();
    this.searches.open(role);
    this.hasMaps ||= role === "maps";
    return true;
  }

  #close(): void {
    if (this.#role === "choice") this.choices.close();
    this.searches.close(this.#role);
    if (this.#isInErrors) {
      this.#isInErrors = false;
    } else if (!this.#open.pop()) {
      this.#isInArray = false;
    } else if (this.#open.length === 0 && this.#document) {
      const { isLast, hasUsage, isJob, isPending } = this.#document;
      const isOver = this.#hasStopped && !this.choices.mayGoOn();
      if (isLast) this.progress = "finished";
      else if (isOver && hasUsage && this.progress !== "finished") this.progress = "counted";
      else if (!isOver && this.progress === "counted") this.progress = undefined;
      this.isDetached ||= isJob && isPending;
      this.#countOutput();
    }
  }

  #countOutput(): void {
    if (this.#document && !hasNoNewText(this.#document.type)) this.outputBytes += this.#document.output.bytes;
  }

  #atom(field: string, raw: string): void {
    if (raw === "DONE" && this.#open.length === 0 && this.#isInArray) this.progress = "finished";
    else if (field === "index" && this.#role === "choice") this.choices.index = Number(raw) || 0;
    // Only an event has the answer one level down. A plain answer says by its status whether it has ended.
    else if (field === "background" && this.#role === "answer") this.isDetached ||= raw === "true";
  }

  #text(field: string, raw: string): void {
    const inner = this.#open.at(-1);
    if (!inner || this.#isInErrors) return;
    if (field === "type") this.searches.noteType(inner.role, raw, this.extras);
    // A tool's reason to stop is not the model's.
    if (inner.role === "item" || inner.role === "action" || inner.role === "environment") return;
    if (raw !== "" && raw !== "null" && STOP_REASONS.includes(field)) this.#hasStopped = this.choices.hasStopped = true;
    if (raw !== "" && this.#role === "queries") this.#addQuery(unescaped(raw));
    if (field === "latency" && raw === "optimized" && this.#isNearTop()) addExtra(this.extras, "optimized_latency");
    // Bedrock's Converse has the tier in an object.
    if (field === "type" && inner.name === "serviceTier" && this.#isNearTop()) this.#answerText(inner.name, raw);
    else if (this.#describesAnswer()) this.#answerText(field, raw);
    if (this.#open.length === 1 && this.#document) this.#documentText(this.#document, field, raw);
  }

  #addQuery(query: string): void {
    if (this.queries.size < SEARCH_QUERIES_MAX) this.queries.add(query);
    else this.isUsageCut ||= !this.queries.has(query);
  }

  #answerText(field: string, raw: string): void {
    const name = (): string | undefined => [unescaped(raw)].find((it) => isWord(it, NAME_BYTES_MAX));
    if (field === "model" || field === "modelVersion") this.model = name() ?? this.model;
    else if (namesTier(field)) this.serviceTier = tierIn(unescaped(raw), NAME_BYTES_MAX) ?? this.serviceTier;
  }

  /** Takes a string that is a field of the document itself. */
  #documentText(document: Document, field: string, raw: string): void {
    const asError = (): Excerpt => {
      const excerpt = new Excerpt("error", this.#keepsQuotes);
      excerpt.take("key", field);
      excerpt.take("text", raw);
      return excerpt;
    };
    if (field === "error" && raw !== "") {
      this.error = asError().finish();
    } else if ((field === "object" && raw === "batch") || (field === "type" && raw === "message_batch")) {
      [this.isBatch, this.usage] = [true, emptyObject()];
    } else if (field === "object") {
      document.isJob = ["response", "interaction", "video"].includes(raw);
    } else if (field === "status") {
      document.isPending = raw === "queued" || raw === "in_progress";
    } else if (field === "type" && raw === "error") {
      [this.#open, this.#excerpt] = [[], asError()];
    } else if (field === "type" || field === "event_type") {
      document.type = raw;
      document.isLast ||= LAST_EVENTS.test(raw);
      if (FIRST_EVENTS.includes(raw)) this.progress = "begun";
    }
  }
}

/** Other errors of GraphQL come with a partial answer, which was served. */
function isThrottle(error: Json): boolean {
  return [error.type, objectOf(error.extensions).code].some((it) => /^(RATE_LIMIT|THROTTLED$)/.test(textOf(it) ?? ""));
}
