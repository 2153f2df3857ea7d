import { hex } from '../../../exchange/protocol/hash.ts';
import type { CoordinatorMessage } from '../../../exchange/protocol/messages.ts';
import {
  ANSWER_SIGNATURE_BYTES,
  type Commitment,
  challengeIdOf,
  commitmentText,
  MAX_COMMITMENTS_PER_MESSAGE,
} from '../../../exchange/protocol/step-checks.ts';
import type { AnswerStore } from '../../core/platform.ts';
import { dataLeadOf } from '../../core/rounds.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { SessionHooks } from '../../core/session/feature.ts';
import { AnswerUploads } from './answer-uploads.ts';

interface Entry {
  readonly sequence: number;
  readonly commitment: Commitment;
  /** A step's handle in the trainer, or an update's inputs. */
  readonly inputs: number | Float32Array;
}

/** Memory for the weights of steps that the host has not settled. Training waits while it is full. */
const MAX_RETAINED = { bytes: 400e6, steps: 1_024, minSteps: 2 };
/** Each reply interrupts a run of queued steps, so fast steps are sent together. */
const SEND_INTERVAL_MS = 400;
/** After the run, the island stays for its last answers until there has been no progress for this long. */
const END_TIMEOUT_MS = 120_000;
/** Longer than any wait of the session's loop, so no step starts. */
const HOLD_MS = 60_000;

/** Sends the commitments to steps and updates, and stores the inputs of those that the host challenges. */
export class CommitmentLog {
  readonly #context: SessionContext;
  readonly #store: AnswerStore;
  readonly #uploads: AnswerUploads;
  readonly #log = hex(crypto.getRandomValues(new Uint8Array(8)));
  /** The entries that the host has not settled, and how many of them this connection has sent. */
  #entries: Entry[] = [];
  #sent = 0;
  #count = 0;
  #sentAtMs = Number.NEGATIVE_INFINITY;
  /** Challenged entries that are being written to disk. */
  #storing = 0;
  #handling: Promise<void> = Promise.resolve();
  /** False if the host has stopped verifying the run. */
  #isAsked = true;
  /** Whether this connection has yet to ask for the open challenges, which any `commitments` message does. */
  #mustReport = true;
  #endedAtMs: number | undefined;

  constructor(context: SessionContext, store: AnswerStore) {
    this.#context = context;
    this.#store = store;
    this.#uploads = new AnswerUploads(context, store);
  }

  readonly hooks = {
    onWelcome: ({ commits }) => {
      [this.#sent, this.#isAsked, this.#mustReport] = [0, commits === true, true];
      this.#uploads.restart();
    },
    onStep: (tokens, _, step) => {
      const { handle, ...retained } = step.retained!;
      const { state } = this.#context;
      const { version, steps: roundSteps } = state.clocks[0]!;
      this.#add({ kind: 'step', version, roundSteps, dataLead: dataLeadOf(state), tokens, ...retained }, handle);
    },
    beforeMerges: async () => {
      const isDue = this.#context.platform.nowMs() - this.#sentAtMs >= SEND_INTERVAL_MS;
      if (isDue || this.#mustReport || 4 * (this.#entries.length - this.#sent) >= this.#capacity) this.#send();
      this.#uploads.continue();
      this.#context.owesAnswers = this.#isBusy;
    },
    stepDelayMs: () =>
      this.#endedAtMs !== undefined || this.#entries.length + this.#storing >= this.#capacity ? HOLD_MS : 0,
    encode: async ({ content: { fragment, version, round } }, own) => {
      const { committed, ...encoded } = await this.#context.exchange.contributeCommitted!(fragment, own, round);
      if (committed !== undefined) this.#add({ ...committed.commitment, version }, committed.inputs);
      // The host checks the update against all commitments before it.
      this.#send();
      return encoded;
    },
    delaysEnd: () => {
      const { platform, state } = this.#context;
      this.#endedAtMs ??= platform.nowMs();
      this.#send();
      const idleMs = platform.nowMs() - Math.max(this.#endedAtMs, this.#uploads.progressAtMs);
      return this.#isBusy && state.link === 'joined' && idleMs < END_TIMEOUT_MS;
    },
  } satisfies SessionHooks;

  get #isBusy(): boolean {
    return this.#entries.length + this.#storing > 0 || (this.#isAsked && this.#uploads.isBusy);
  }

  get #capacity(): number {
    const fitting = Math.floor(MAX_RETAINED.bytes / (4 * (this.#context.newest[0]?.length ?? 1)));
    return Math.max(MAX_RETAINED.minSteps, Math.min(MAX_RETAINED.steps, fitting));
  }

  #add(commitment: Commitment, inputs: Entry['inputs']): void {
    this.#entries.push({ sequence: this.#count++, commitment, inputs });
  }

  #send(): void {
    if (!this.#isAsked && this.#entries.length > 0)
      return this.onChallenges({ kind: 'challenges', open: [], settled: { log: this.#log, count: this.#count } });
    while (
      this.#isAsked &&
      this.#context.state.link === 'joined' &&
      (this.#mustReport || this.#sent < this.#entries.length)
    ) {
      this.#mustReport = false;
      const entries = this.#entries.slice(this.#sent, this.#sent + MAX_COMMITMENTS_PER_MESSAGE);
      const first = entries[0]?.sequence ?? this.#count;
      this.#context.send({ kind: 'commitments', log: this.#log, first, entries: entries.map((e) => e.commitment) });
      this.#sent += entries.length;
      this.#sentAtMs = this.#context.platform.nowMs();
    }
  }

  onChallenges({ open, settled }: CoordinatorMessage & { readonly kind: 'challenges' }): void {
    const { trainer, connection } = this.#context;
    const idOf = ({ sequence }: Entry): string => challengeIdOf(this.#log, sequence);
    const count = settled?.log === this.#log ? settled.count : 0;
    // After a reconnection, a challenge can precede the settlement of its entry.
    const last = this.#entries.findLastIndex((entry) => entry.sequence < count || open.includes(idOf(entry)));
    const done = this.#entries.splice(0, last + 1);
    this.#sent = Math.max(0, this.#sent - done.length);
    const challenged = done.filter((entry) => open.includes(idOf(entry)));
    this.#storing += challenged.length;
    const handlesOf = (entries: readonly Entry[]): number[] =>
      entries.flatMap(({ inputs }) => (typeof inputs === 'number' ? [inputs] : []));
    this.#context.inBackground(() =>
      trainer.freeSteps!(handlesOf(done.filter((entry) => !challenged.includes(entry)))),
    );
    this.#handling = this.#handling.then(async () => {
      for (const entry of challenged) await this.#storeAnswer(idOf(entry), entry);
      if (challenged.length > 0) await trainer.freeSteps!(handlesOf(challenged));
      await this.#uploads.update(open);
      this.#storing -= challenged.length;
      if (challenged.length > 0) connection.wake();
    });
    this.#context.inBackground(() => this.#handling);
  }

  async #storeAnswer(id: string, { commitment, inputs }: Entry): Promise<void> {
    const { platform, trainer, run } = this.#context;
    const signature = await platform.identity.sign(commitmentText(run!, id, commitment));
    // An engine that ends during a queued step takes that step's weights with it.
    const values = typeof inputs === 'number' ? await trainer.stepInputs!(inputs).catch(() => undefined) : inputs;
    if (values === undefined) return platform.say("lost the answer to a challenge, which costs some steps' pay");
    // A full disk ends the island, whose further work would not be paid.
    await this.#store.write(id, [
      new TextEncoder().encode(signature.padEnd(ANSWER_SIGNATURE_BYTES)),
      new Uint8Array(values.buffer),
    ]);
  }
}
