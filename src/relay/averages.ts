import { codecFor } from '../outer/codecs/index.ts';
import { openContribution, packUpdate } from '../outer/encoded-fragment.ts';
import type { Fragment } from '../outer/fragments.ts';
import { type Content, type Packed, shared } from '../protocol/frame.ts';
import { contentHash } from '../protocol/hash.ts';
import { REGIONAL_CODEC } from '../protocol/relay.ts';

type Regional = Content & { readonly kind: 'regional' };

/** An island that can average with others of its region. */
export interface Neighbour {
  /** Whether it trains now: then the others wait for it. */
  readonly isTraining: boolean;
  send(average: Packed): void;
}

/** How long the others wait for the last where nobody knows yet how long a part of a round takes; then half as long as that. */
const FIRST_WAIT_MS = 10_000;

/** A difference needs no base to be read. */
const NOTHING = new Float32Array(0);

interface Meeting {
  readonly version: number;
  readonly part: number;
  readonly sinceMs: number;
  readonly sum: Float32Array;
  tokens: number;
  /** Who has come and has no average yet. */
  readonly waiting: Set<Neighbour>;
  readonly timer: NodeJS.Timeout;
  average: Promise<Packed> | undefined;
}

/** Averages of a region within a round (`island/region.ts`): each is added up as it comes, so memory does not grow with the number of islands. */
export class Averages {
  readonly #fragments: readonly Fragment[];
  readonly #neighbours = new Set<Neighbour>();
  readonly #nowMs: () => number;
  /** The newest of each fragment, and how long it took from the one before. */
  readonly #meetings: (Meeting | undefined)[] = [];
  readonly #tookMs: number[] = [];

  constructor(fragments: readonly Fragment[], nowMs: () => number) {
    this.#fragments = fragments;
    this.#nowMs = nowMs;
  }

  /** @returns takes it away again */
  join(neighbour: Neighbour): () => void {
    this.#neighbours.add(neighbour);
    return () => {
      this.#neighbours.delete(neighbour);
      for (const [fragment, meeting] of this.#meetings.entries()) {
        meeting?.waiting.delete(neighbour);
        this.#look(fragment);
      }
    };
  }

  /** An island says where it is. @throws HelioError HELIO-4004 when it cannot be read, HELIO-4008 when it is not finite */
  take(neighbour: Neighbour, content: Regional, payload: Uint8Array<ArrayBuffer>): void {
    const { fragment, version, part, tokens } = content;
    const layout = this.#fragments[fragment]!;
    const codec = codecFor(REGIONAL_CODEC, layout);
    // Read through before it is added up with others.
    const moved = openContribution({ form: 'update', codec: codec.name, payload }, codec, NOTHING);
    const meeting = this.#meetingOf(content);
    // It belongs to a round that others have ended.
    if (meeting === undefined) return;
    meeting.waiting.add(neighbour);
    if (meeting.average === undefined) {
      const weight = Math.max(1, tokens);
      moved.addTo(meeting.sum, weight);
      meeting.tokens += weight;
      return this.#look(fragment);
    }
    // Whoever comes late takes the average of the others.
    if (meeting.version === version && meeting.part === part) this.#give(meeting);
  }

  #meetingOf({ fragment, version, part }: Regional): Meeting | undefined {
    const before = this.#meetings[fragment];
    if (before?.version === version && before.part === part) return before;
    if (before !== undefined && (before.version > version || (before.version === version && before.part > part)))
      return;
    if (before !== undefined) {
      this.#close(fragment, before);
      this.#tookMs[fragment] = this.#nowMs() - before.sinceMs;
    }
    const waitMs = (this.#tookMs[fragment] ?? 2 * FIRST_WAIT_MS) / 2;
    const meeting: Meeting = {
      version,
      part,
      sinceMs: this.#nowMs(),
      sum: new Float32Array(this.#fragments[fragment]!.elements),
      tokens: 0,
      waiting: new Set(),
      timer: setTimeout(() => this.#close(fragment, meeting), waitMs).unref(),
      average: undefined,
    };
    this.#meetings[fragment] = meeting;
    return meeting;
  }

  /** Everybody who trains has come. */
  #look(fragment: number): void {
    const meeting = this.#meetings[fragment];
    if (meeting === undefined || meeting.tokens === 0) return;
    for (const neighbour of this.#neighbours) if (neighbour.isTraining && !meeting.waiting.has(neighbour)) return;
    this.#close(fragment, meeting);
  }

  #close(fragment: number, meeting: Meeting): void {
    clearTimeout(meeting.timer);
    if (meeting.average !== undefined || meeting.tokens === 0) return;
    meeting.average = this.#average(fragment, meeting);
    this.#give(meeting);
  }

  async #average(fragment: number, { version, part, sum, tokens }: Meeting): Promise<Packed> {
    const layout = this.#fragments[fragment]!;
    const codec = codecFor(REGIONAL_CODEC, layout);
    const nothing = new Float32Array(layout.elements);
    for (let i = 0; i < sum.length; i++) sum[i] = sum[i]! / tokens;
    const memory = new Float32Array(codec.memoryElements);
    const update = { parameters: sum, base: nothing, residual: nothing, memory, sign: 1 } as const;
    const { payload } = packUpdate(codec, update).encoded;
    const content = { kind: 'regional', fragment, version, part, tokens, codec: codec.name } as const;
    return shared({ content, payload, hash: await contentHash(payload) });
  }

  #give({ waiting, average }: Meeting): void {
    const all = [...waiting];
    waiting.clear();
    void average!.then((packed) => {
      for (const neighbour of all) if (this.#neighbours.has(neighbour)) neighbour.send(packed);
    });
  }

  close(): void {
    for (const meeting of this.#meetings) clearTimeout(meeting?.timer);
    this.#neighbours.clear();
  }
}
