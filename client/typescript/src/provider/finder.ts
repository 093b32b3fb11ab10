/**
 * Picks usage, errors and the names of the model and the service tier from the tokens of a body's documents. It also
 * measures their output, and notices the last event of a stream.
 *
 * A document is an object at the top, or in an array at the top. Its own fields count, and those of the objects directly
 * in it, such as the `message` of Anthropic's first event. Only choices, output and searches are looked for further down.
 */

import { NAME_BYTES_MAX, OUTPUT_DEPTH_MAX, SEARCH_QUERIES_MAX } from "../limits.js";
import { objectOf, textOf, type Json } from "../util/index.js";
import { emptyObject, Excerpt } from "./excerpt.js";
import { unescaped, type Sink, type Token } from "./lexer.js";
import { hasNoNewText, placeAtTop, placeWithin, TextSize, type Place } from "./output.js";
import { isWord, namesTier, tierIn } from "./redact.js";
import { addExtra, countsAnything, INVOCATION_METRICS, isExtra, mayHoldUsage, merge, usageIn } from "./usage.js";
import { Choices } from "./usage/choices.js";
import { Searches } from "./usage/searches.js";

const FIRST_EVENTS = ["message_start", "response.created"];
const LAST_EVENTS =
  /^(message_stop|response\.(completed|incomplete|failed)|interaction\.completed?|(transcript\.text|speech\.audio)\.done|image_(generation|edit)\.completed)$/;
/** Fields that tell why a model has stopped. */
const STOP_REASONS = ["finish_reason", "finishReason", "stop_reason", "stopReason"];
/** Objects in an event that describe the whole answer. */
const ANSWERS = ["message", "response", "interaction"];
/** Lists of the alternative answers to one request. */
const CHOICES = ["choices", "candidates", "generations"];
/** The containers from such a list to Gemini's searches. The first is a choice, which has no name. */
const TO_QUERIES = ["", "groundingMetadata", "webSearchQueries"];
/** The containers from such a list to a source that is a place in Google Maps. */
const TO_MAPS = ["", "groundingMetadata", "groundingChunks", "", "maps"];

interface Container {
  readonly name: string;
  readonly isArray: boolean;
  readonly place: Place;
}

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
  /** The most calls of each tool that one event has listed. Each list repeats the earlier ones. */
  readonly searchCounts = new Map<string, number>();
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
  /** The count of the list of items that is open. */
  #searches: Searches | undefined;

  constructor(expectsError: boolean, keepsQuotes: boolean) {
    [this.expectsError, this.#keepsQuotes] = [expectsError, keepsQuotes];
  }

  take(token: Token, raw: string): boolean {
    if (this.#excerpt) {
      if (token !== "close" || !this.#excerpt.isAtTop()) return this.#excerpt.take(token, raw);
      this.#keep(this.#excerpt);
      return true;
    }
    if (this.#searches) {
      if (token !== "close" || !this.#searches.isAtTop()) return this.#searches.take(token, raw, this.extras);
      this.#searches.raise(this.searchCounts);
      this.#searches = undefined;
      return true;
    }
    const [field, place] = [this.#field, this.#nextPlace()];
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
    const place = this.#excerpt ? "elsewhere" : this.#nextPlace();
    if (place === "generated" || place === "whole") this.#document?.output.add(part);
  }

  /** Ends the JSON wherever it is. Half an error is kept, and half a usage is not. */
  breakOff(): void {
    if (this.#excerpt && !this.#excerpt.isUsage) this.#keep(this.#excerpt);
    if (this.#open.length > 0) this.#countOutput();
    [this.#excerpt, this.#searches, this.#open, this.#field] = [undefined, undefined, [], ""];
    this.#isInArray = this.#isInErrors = false;
  }

  /** The items of an array have the array's place. */
  #nextPlace(): Place {
    const inner = this.#open.at(-1);
    if (!inner || inner.isArray) return inner?.place ?? "elsewhere";
    return this.#open.length === 1 ? placeAtTop(this.#field) : placeWithin(this.#field, inner);
  }

  /** True in a document, or in an object directly in it. */
  #isNearTop(): boolean {
    return this.#open.length === 1 || (this.#open.length === 2 && !this.#open[1]?.isArray);
  }

  #describesAnswer(): boolean {
    return this.#open.length === 1 || (this.#isNearTop() && ANSWERS.includes(this.#open[1]?.name ?? ""));
  }

  /** True so many steps along a path: 1 is in a choice, and by default 3 is in the list of its queries. */
  #isAlongChoice(steps: number, path = TO_QUERIES): boolean {
    if (this.#open.length !== steps + 2 || !CHOICES.includes(this.#open[1]?.name ?? "")) return false;
    return this.#open.slice(2).every((it, step) => it.name === path[step]);
  }

  /** The usage of a choice counts only while the answer as a whole has none. */
  #keepUsage(document: Document, usage: Json): void {
    const isOfChoice = this.#isAlongChoice(1);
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
    if (field !== "output" || !this.#describesAnswer()) return this.#enter(field, true, place);
    this.#searches = new Searches();
    return true;
  }

  #openObject(field: string, place: Place): boolean {
    const isDocument = this.#open.length === 0;
    if (this.#isInErrors || (isDocument ? this.expectsError : this.#isNearTop() && field === "error")) {
      this.#excerpt = new Excerpt("error", this.#keepsQuotes);
    } else if (isDocument) {
      this.hasSeveral ||= this.#document !== undefined;
      this.#document = new Document();
      this.#open.push({ name: "", isArray: false, place: "leads" });
    } else if (field === "tool_usage" && this.#describesAnswer()) {
      [this.#excerpt, this.#excerptField] = [new Excerpt("tools", false), field];
    } else if (this.#isNearTop() ? mayHoldUsage(field) : field === "usage" && this.#isAlongChoice(1)) {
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
    const steps = this.#open.length - 2;
    const leadsToGrounding = [TO_QUERIES, TO_MAPS].some((it) => name === it[steps] && this.#isAlongChoice(steps, it));
    if (place === "elsewhere" && (isArray || this.#open.length > 1) && !leadsToGrounding) return false;
    this.#open.push({ name, isArray, place });
    if (this.#isAlongChoice(1)) this.choices.open();
    this.hasMaps ||= this.#isAlongChoice(TO_MAPS.length, TO_MAPS);
    return true;
  }

  #close(): void {
    if (this.#isAlongChoice(1)) this.choices.close();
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
    else if (field === "index" && this.#isAlongChoice(1)) this.choices.index = Number(raw) || 0;
    // Only an event has the answer one level down. A plain answer says by its status whether it has ended.
    else if (field === "background" && this.#open.length > 1)
      this.isDetached ||= raw === "true" && this.#describesAnswer();
  }

  #text(field: string, raw: string): void {
    const inner = this.#open.at(-1);
    if (!inner || this.#isInErrors) return;
    if (raw !== "" && raw !== "null" && STOP_REASONS.includes(field)) this.#hasStopped = this.choices.hasStopped = true;
    if (raw !== "" && this.#isAlongChoice(3)) this.#addQuery(unescaped(raw));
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
