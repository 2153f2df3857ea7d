import { createHash } from 'node:crypto';
import path from 'node:path';
import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import { bytesOf, writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import type { Signal, SiteNow } from '../policy/index.ts';
import type { GridOperatorConfig } from '../site/grid-operator-schema.ts';
import type { SourceDeps } from './feed.ts';
import { MAX_RESPONSE_BYTES, NoAnswer } from './fetch-json.ts';
import {
  type AdrEvent,
  eventSchema,
  inForce,
  isFor,
  type LoadLimit,
  parseTime,
  type TimelineEntry,
  timelineOf,
} from './openadr.ts';
import { Vtn } from './vtn.ts';

export interface GridOperatorStatus {
  readonly isHeard: boolean;
  /** Time of the last successful poll, Unix ms; null if none. */
  readonly heardMs: number | null;
  /** The error of the last poll, if it failed. */
  readonly problem: string | null;
}

const MAX_EVENTS = 500;
/** Look-ahead window for events. Events that start later are picked up by a later poll. */
const AHEAD_MS = 31 * 86_400_000;
const MAX_WINDOWS = 5_000;
/** The program's units and the home's targets are read again this often. */
const PROGRAM_REFRESH_MS = 5 * 60_000;
const MAX_BACKOFF_MS = 60_000;
const MAX_RETRY_AFTER_MS = 5 * 60_000;
const MAX_WARNINGS = 200;
const MAX_NAME = 60;

const cacheSchema = z.object({
  /** Identifies the OpenADR server and program, so that events cached for another one are ignored. */
  about: z.string(),
  heardMs: z.number().min(0).max(8.64e15),
  events: z.array(eventSchema).max(MAX_EVENTS),
});

/**
 * Polls a grid operator's demand response events and turns them into power limits. While the VTN is unreachable, known
 * events stay in force, even across a restart.
 */
export class GridOperator {
  readonly #config: GridOperatorConfig;
  readonly #deps: SourceDeps;
  readonly #vtn: Vtn;
  readonly #warned = new Set<string>();
  #program: { readonly id: string; readonly readMs: number } | undefined;
  /** Current and future demand response events for this site. */
  #events: readonly AdrEvent[] = [];
  #timeline: readonly TimelineEntry[] = [];
  /** When each event without a creation time was first received, by its id. */
  #firstSeen: ReadonlyMap<string, string> = new Map();
  /** The machine's power draw at the start of each active event. */
  #baselineW: ReadonlyMap<string, number> = new Map();
  #savedJson = '';
  #heardMs: number | null = null;
  #problem: HelioError | undefined;
  #failures = 0;
  #dueMs = Number.NEGATIVE_INFINITY;
  #polling: Promise<void> | undefined;

  /** @throws HelioError HELIO-6203 if the client id or secret is missing */
  constructor(config: GridOperatorConfig, deps: SourceDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#vtn = new Vtn(config, deps);
    const { protocol, hostname } = new URL(config.baseUrl);
    if (protocol === 'http:' && !/^(localhost|127\..*|\[::1\])$/.test(hostname))
      deps.say(
        `the connection to the grid operator’s VTN ${hostname} is not encrypted, so the client secret can be intercepted`,
      );
    this.#load();
  }

  /** Returns at once if no poll is due. Concurrent calls share one request. VTN errors do not cause a rejection. */
  poll(): Promise<void> {
    if (
      this.#polling === undefined &&
      this.#deps.nowMs() < this.#dueMs &&
      this.#dueMs - this.#deps.nowMs() <= MAX_RETRY_AFTER_MS
    )
      return Promise.resolve();
    this.#polling ??= this.#request().finally(() => {
      this.#polling = undefined;
    });
    return this.#polling;
  }

  /** The power limits in force. `drawsW` is the machine's current power draw. */
  signals(nowMs: number, machine: SiteNow['machine'], drawsW = machine.mostW): readonly Signal[] {
    const limits = inForce(this.#timeline, nowMs).flatMap(({ wish, ...entry }) =>
      wish === null ? [] : [{ ...entry, wish }],
    );
    // Consecutive intervals of one event share a baseline, so that relative reductions do not compound.
    const baselineW = new Map(limits.map(({ eventId }) => [eventId, this.#baselineW.get(eventId) ?? drawsW]));
    this.#baselineW = baselineW;
    return limits.map(({ event, eventId, endMs, wish }) => ({
      from: `The grid operator (${this.#config.program.slice(0, MAX_NAME)}: ${event})`,
      untilMs: endMs,
      ...limitOf(wish, machine, baselineW.get(eventId)!),
    }));
  }

  get standing(): GridOperatorStatus {
    return {
      isHeard: this.#heardMs !== null && this.#problem === undefined,
      heardMs: this.#heardMs,
      problem: this.#problem?.what ?? null,
    };
  }

  async #request(): Promise<void> {
    const { nowMs, say } = this.#deps;
    try {
      if (this.#program === undefined || Math.abs(nowMs() - this.#program.readMs) > PROGRAM_REFRESH_MS)
        this.#program = { id: await this.#vtn.program(), readMs: nowMs() };
      const { events, unread } = await this.#vtn.events(this.#program.id);
      if (unread > 0)
        this.#warnOnce('unread', `${unread} or more events of the grid operator cannot be read and are ignored`);
      const dated = this.#dated(events);
      this.#setEvents(dated);
      this.#heardMs = nowMs();
      // Also save ended events that have no creation time; otherwise a restart would treat them as new and rerun them.
      const undated = dated.filter(({ id }) => this.#firstSeen.has(id));
      this.#save([...new Set([...this.#events, ...undated])].slice(0, MAX_EVENTS));
      if (this.#failures > 0) say('the grid operator is reachable again');
      this.#failures = 0;
      this.#problem = undefined;
      this.#dueMs = nowMs() + 1_000 * this.#config.pollS;
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      // The OpenADR program may have been recreated with a new id, so look it up again.
      this.#program = undefined;
      // Recompute the timeline even though the poll failed: repeating events are expanded only a limited time ahead.
      this.#setEvents(this.#events);
      if (this.#failures++ === 0 || this.#problem?.what !== error.what)
        say(
          `the grid operator is unavailable: ${error.what} Known events stay in force, but new ones are missed. ${error.remedy}`,
        );
      this.#problem = error;
      const waitMs = backoffMs(this.#failures - 1, 1_000 * this.#config.pollS, MAX_BACKOFF_MS);
      const retryAfterMs = error instanceof NoAnswer ? Math.min(MAX_RETRY_AFTER_MS, error.retryAfterMs ?? 0) : 0;
      this.#dueMs = nowMs() + Math.max(waitMs, retryAfterMs);
    }
  }

  /** Sets a missing creation time to the time of first receipt, because an immediate event starts when created. */
  #dated(events: readonly AdrEvent[]): readonly AdrEvent[] {
    const now = new Date(this.#deps.nowMs()).toISOString();
    const undated = events.filter(({ createdDateTime }) => Number.isNaN(parseTime(createdDateTime ?? '')));
    this.#firstSeen = new Map(undated.map(({ id }) => [id, this.#firstSeen.get(id) || now]));
    return events.map((event) => ({
      ...event,
      createdDateTime: this.#firstSeen.get(event.id) ?? event.createdDateTime,
    }));
  }

  #setEvents(events: readonly AdrEvent[]): void {
    const nowMs = this.#deps.nowMs();
    const current = events
      .filter((event) => isFor(event, this.#config.targets))
      .map((event) => {
        const name = sanitized(event.eventName ?? event.id);
        const unsupported = (what: string): void =>
          this.#warnOnce(
            `${name} ${what}`,
            `the event ${name} of the grid operator uses ${sanitized(what)}, which is not supported and is ignored`,
          );
        const range = { startMs: nowMs, endMs: nowMs + AHEAD_MS };
        return { event, entries: timelineOf({ ...event, eventName: name }, this.#share(event.id), unsupported, range) };
      })
      .filter(({ entries }) => entries.length > 0)
      .sort((a, b) => a.entries[0]!.startMs - b.entries[0]!.startMs);
    const timeline = current.flatMap(({ entries }) => entries).sort((a, b) => a.startMs - b.startMs);
    // Warn only if the cap drops an entry that starts before the next poll; that poll picks up the later ones.
    if ((timeline[MAX_WINDOWS]?.startMs ?? Number.POSITIVE_INFINITY) < nowMs + MAX_RETRY_AFTER_MS)
      this.#warnOnce(
        'many',
        `the grid operator has ${timeline.length} limits at once; only the first ${MAX_WINDOWS} are applied`,
      );
    this.#events = current.slice(0, MAX_EVENTS).map(({ event }) => event);
    this.#timeline = timeline.slice(0, MAX_WINDOWS);
  }

  /** A stable value in [0, 1) per site and event, which spreads start times under `randomizeStart`. */
  #share(eventId: string): number {
    const bytes = createHash('sha256').update(`${this.#vtn.clientId} ${eventId}`).digest();
    return bytes.readUInt32BE(0) / 2 ** 32;
  }

  /** Logs each warning once, although it recurs on every poll. */
  #warnOnce(key: string, sentence: string): void {
    if (this.#warned.has(key) || this.#warned.size >= MAX_WARNINGS) return;
    this.#warned.add(key);
    this.#deps.say(sentence);
  }

  get #cacheKey(): string {
    return `${this.#config.baseUrl} ${this.#config.program}`;
  }

  get #file(): string | undefined {
    const { cacheFolder } = this.#deps;
    return cacheFolder === undefined ? undefined : path.join(cacheFolder, 'grid-operator.json');
  }

  #load(): void {
    const file = this.#file;
    if (file === undefined || (orUndefined(() => bytesOf(file)) ?? 0) > 2 * MAX_RESPONSE_BYTES) return;
    const consequence = "The grid operator's limits are unknown until its server answers.";
    const cached = readRebuildable(file, cacheSchema, this.#deps.say, consequence);
    if (cached?.about !== this.#cacheKey) return;
    this.#heardMs = cached.heardMs;
    this.#firstSeen = new Map(cached.events.map(({ id, createdDateTime }) => [id, createdDateTime ?? '']));
    this.#setEvents(cached.events);
  }

  #save(events: readonly AdrEvent[]): void {
    const [file, kept] = [this.#file, JSON.stringify(events)];
    if (file === undefined || kept === this.#savedJson) return;
    try {
      writeFileAtomic(file, JSON.stringify({ about: this.#cacheKey, heardMs: this.#heardMs, events }));
      this.#savedJson = kept;
    } catch (error) {
      this.#warnOnce(
        'disk',
        `the events of the grid operator could not be saved for a restart: ${(error as Error).message}`,
      );
    }
  }
}

/** @param baselineW the machine's power draw at the start of the event */
function limitOf(
  wish: LoadLimit,
  { leastW, mostW }: SiteNow['machine'],
  baselineW: number,
): Pick<Signal, 'limitW' | 'of'> {
  switch (wish.kind) {
    case 'machine':
      return { limitW: wish.unit === '%' ? (wish.most / 100) * mostW : wish.most };
    case 'less':
      return { limitW: Math.max(0, baselineW - (wish.unit === '%' ? (wish.by / 100) * baselineW : wish.by)) };
    case 'home':
      return { limitW: wish.limitW, of: 'home' };
    case 'moderate':
      return { limitW: leastW };
    case 'stop':
      return { limitW: 0 };
  }
}

const sanitized = (text: string): string =>
  text
    .replaceAll(/[\p{C}\p{Zl}\p{Zp}]/gu, ' ')
    .trim()
    .slice(0, MAX_NAME) || 'without a name';
