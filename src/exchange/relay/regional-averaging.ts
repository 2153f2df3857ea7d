import { codecFor } from '../outer/codecs/index.ts';
import { openContribution, packUpdate } from '../outer/encoded-fragment.ts';
import type { Fragment } from '../outer/fragments/fragments.ts';
import { type Content, type Packed, shared } from '../protocol/frame.ts';
import { contentHash } from '../protocol/hash.ts';
import { REGIONAL_CODEC } from '../protocol/relay.ts';

type Regional = Content & { readonly kind: 'regional' };

export interface RegionMember {
  /** Whether the island is training. The relay's average waits only for islands that are. */
  readonly isTraining: boolean;
  send(average: Packed): void;
}

/** Straggler timeout for the first average. Later averages wait half the interval between the last two. */
const FIRST_WAIT_MS = 10_000;

/** Placeholder for the base parameters, which are not needed to decode a delta. */
const EMPTY = new Float32Array(0);

interface AveragingStep {
  readonly version: number;
  readonly part: number;
  readonly sinceMs: number;
  readonly sum: Float32Array;
  tokens: number;
  /** Islands that have contributed and not yet received the average. */
  readonly waiting: Set<RegionMember>;
  readonly timer: NodeJS.Timeout;
  average: Promise<Packed> | undefined;
}

/**
 * Averages the parameters of a region's islands within a round (see `island/features/relay`). Updates are summed on
 * arrival, so memory does not grow with the number of islands.
 */
export class RegionAverager {
  readonly #fragments: readonly Fragment[];
  readonly #neighbours = new Set<RegionMember>();
  readonly #nowMs: () => number;
  /** Per fragment, the latest averaging step and the time since the one before. */
  readonly #steps: (AveragingStep | undefined)[] = [];
  readonly #tookMs: number[] = [];

  constructor(fragments: readonly Fragment[], nowMs: () => number) {
    this.#fragments = fragments;
    this.#nowMs = nowMs;
  }

  /** @returns a function that removes the island */
  join(neighbour: RegionMember): () => void {
    this.#neighbours.add(neighbour);
    return () => {
      this.#neighbours.delete(neighbour);
      for (const [fragment, step] of this.#steps.entries()) {
        step?.waiting.delete(neighbour);
        this.#closeIfComplete(fragment);
      }
    };
  }

  /** Adds an island's update. @throws HelioError HELIO-4004 if it is malformed, HELIO-4008 if it is not finite */
  take(neighbour: RegionMember, content: Regional, payload: Uint8Array<ArrayBuffer>): void {
    const { fragment, version, part, tokens } = content;
    const layout = this.#fragments[fragment]!;
    const codec = codecFor(REGIONAL_CODEC, layout);
    // Validate the whole update before adding it to the sum.
    const moved = openContribution({ form: 'update', codec: codec.name, payload }, codec, EMPTY);
    const step = this.#stepOf(content);
    // The other islands have already moved past this averaging step.
    if (step === undefined) return;
    step.waiting.add(neighbour);
    if (step.average === undefined) {
      const weight = Math.max(1, tokens);
      moved.addTo(step.sum, weight);
      step.tokens += weight;
      return this.#closeIfComplete(fragment);
    }
    // A straggler receives the average of the others.
    if (step.version === version && step.part === part) this.#broadcast(step);
  }

  #stepOf({ fragment, version, part }: Regional): AveragingStep | undefined {
    const before = this.#steps[fragment];
    if (before?.version === version && before.part === part) return before;
    if (before !== undefined && (before.version > version || (before.version === version && before.part > part)))
      return;
    if (before !== undefined) {
      this.#close(fragment, before);
      this.#tookMs[fragment] = this.#nowMs() - before.sinceMs;
    }
    const waitMs = (this.#tookMs[fragment] ?? 2 * FIRST_WAIT_MS) / 2;
    const step: AveragingStep = {
      version,
      part,
      sinceMs: this.#nowMs(),
      sum: new Float32Array(this.#fragments[fragment]!.elements),
      tokens: 0,
      waiting: new Set(),
      timer: setTimeout(() => this.#close(fragment, step), waitMs).unref(),
      average: undefined,
    };
    this.#steps[fragment] = step;
    return step;
  }

  /** Completes the average once all training islands have contributed. */
  #closeIfComplete(fragment: number): void {
    const step = this.#steps[fragment];
    if (step === undefined || step.tokens === 0) return;
    for (const neighbour of this.#neighbours) if (neighbour.isTraining && !step.waiting.has(neighbour)) return;
    this.#close(fragment, step);
  }

  #close(fragment: number, step: AveragingStep): void {
    clearTimeout(step.timer);
    if (step.average !== undefined || step.tokens === 0) return;
    step.average = this.#average(fragment, step);
    this.#broadcast(step);
  }

  async #average(fragment: number, { version, part, sum, tokens }: AveragingStep): Promise<Packed> {
    const layout = this.#fragments[fragment]!;
    const codec = codecFor(REGIONAL_CODEC, layout);
    const zeros = new Float32Array(layout.elements);
    for (let i = 0; i < sum.length; i++) sum[i] = sum[i]! / tokens;
    const memory = new Float32Array(codec.memoryElements);
    const update = { parameters: sum, base: zeros, residual: zeros, memory, sign: 1 } as const;
    const { payload } = packUpdate(codec, update).encoded;
    const content = { kind: 'regional', fragment, version, part, tokens, codec: codec.name } as const;
    return shared({ content, payload, hash: await contentHash(payload) });
  }

  #broadcast({ waiting, average }: AveragingStep): void {
    const all = [...waiting];
    waiting.clear();
    void average!.then((packed) => {
      for (const neighbour of all) if (this.#neighbours.has(neighbour)) neighbour.send(packed);
    });
  }

  close(): void {
    for (const step of this.#steps) clearTimeout(step?.timer);
    this.#neighbours.clear();
  }
}
