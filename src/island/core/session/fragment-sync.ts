import type { Content, EncodedFragment } from '../../../protocol/frame.ts';
import { type Floats, hold, isStored, release, retain } from '../../../util/floats.ts';
import { isNewerVersion } from '../rounds.ts';
import type { IslandEffect, Merged, Welcome } from '../state.ts';
import type { KeptProgress } from '../trainer-interface.ts';
import type { SessionContext } from './context.ts';
import type { SessionHooks, UploadPlan } from './feature.ts';
import { Outbox, type Outgoing, type UpdateId } from './outbox.ts';

const keyOf = ({ fragment, version }: Pick<Merged, 'fragment' | 'version'>): string => `${fragment}:${version}`;

/** A snapshot for a second holder. One in memory is copied, because encoding transfers its buffer. */
const share = (snapshot: Floats): Floats => (isStored(snapshot) ? retain(snapshot) : snapshot.slice());

/**
 * The I/O of a round: uploads a fragment's update (`contribute`), decodes the merged fragment (`decode`) and loads it
 * into the trainer (`take`). Encoding, transfers and decoding overlap with training.
 */
export class FragmentSync {
  readonly #context: SessionContext;
  readonly #features: readonly SessionHooks[];
  readonly #outbox: Outbox;
  /** For overlap and carry-over: per fragment, the last snapshot and the global parameters last applied. */
  readonly #snapshots: Floats[] = [];
  readonly #applied: Floats[] = [];
  /** Downloaded merged fragments, by fragment and version, until they are decoded. */
  readonly #payloads = new Map<string, EncodedFragment['payload']>();
  /** Decoded merged fragments that wait for the end of the current step. */
  readonly #decoded: { readonly content: Merged; readonly parameters: Floats }[] = [];

  constructor(context: SessionContext, features: readonly SessionHooks[]) {
    this.#context = context;
    this.#features = features;
    this.#outbox = new Outbox(context.platform.identity);
  }

  onWelcome({ beginnings }: Welcome): void {
    this.#outbox.welcomed(beginnings);
  }

  startFrom(parameters: readonly Floats[]): void {
    if (this.#context.state.work!.outer.carryOver)
      for (const [fragment, global] of parameters.entries()) hold(this.#applied, fragment, global);
  }

  /** Snapshots a fragment for a later upload. */
  async read(fragment: number): Promise<void> {
    this.#keepSnapshot(fragment, await this.#context.coldSnapshot(fragment));
  }

  #keepSnapshot(fragment: number, snapshot: Floats): void {
    release(this.#snapshots[fragment]);
    this.#snapshots[fragment] = snapshot;
  }

  /** Snapshots a fragment at this step boundary, then encodes, signs and uploads the update in the background. */
  async contribute(effect: IslandEffect & { readonly kind: 'contribute' }): Promise<void> {
    const context = this.#context;
    const { content, stepsSinceRead, thrifty } = effect;
    const { fragment, round } = content;
    const { run, outer } = context.state.work!;
    const id: UpdateId = { fragment, round, session: effect.masked?.sum.session };
    // Skip an update already in flight, except with carry-over, which counts carried steps from a new snapshot.
    if (!outer.carryOver && this.#outbox.isLeaving(id)) return;
    const partial = this.#outbox.underWay(content, id.session);
    if (partial !== undefined) return this.#enqueue(id, () => this.#upload(partial.outgoing, partial.from));

    context.platform.privacy?.beforeUpload(run);
    const own = stepsSinceRead === null ? await context.coldSnapshot(fragment) : share(this.#snapshots[fragment]!);
    if (stepsSinceRead === null && outer.carryOver) this.#keepSnapshot(fragment, share(own));
    let plan: UploadPlan | undefined;
    for (const feature of this.#features) plan ??= await feature.planUpload?.(effect, own);
    const encoded =
      plan?.encoded ??
      context.traced('exchange', 'pack', () => context.exchange.contribute(fragment, own, round, thrifty));
    const signed = this.#outbox.sign(
      run,
      content,
      encoded.finally(() => release(own)),
      { session: id.session, work: plan?.work ?? null },
    );
    this.#enqueue(id, async () => {
      const outgoing = await signed;
      plan?.beforeUpload?.(outgoing.hash);
      await this.#upload(outgoing, 0);
    });
    context.reportProgress();
  }

  #enqueue(id: UpdateId, send: () => Promise<void>): void {
    this.#context.inBackground(() => this.#outbox.leave(id, send));
  }

  async #upload(outgoing: Outgoing, from: number): Promise<void> {
    const { state, connection } = this.#context;
    // If the connection was lost, the coordinator pulls the update again after the reconnection.
    if (state.link !== 'joined') return;
    await this.#context.traced('upload', 'contribution', () => connection.transfer(outgoing, from));
  }

  /** Holds a downloaded merged fragment until the state machine asks to decode it. */
  store(content: Content & { readonly kind: 'merged' }, payload: EncodedFragment['payload']): void {
    this.#payloads.set(keyOf(content), payload);
  }

  /** Decodes a merged fragment in the background, for {@link applyDecoded}. */
  decode(content: Merged): void {
    const { exchange, connection } = this.#context;
    const { fragment, version, round, form, codec } = content;
    const encoded: EncodedFragment = { form, codec, payload: this.#payloads.get(keyOf(content))! };
    this.#payloads.delete(keyOf(content));
    this.#context.inBackground(async () => {
      const decode = (): Promise<Floats> => exchange.receive(fragment, version, encoded, round);
      const parameters = await this.#context.traced('exchange', 'open', decode);
      this.#decoded.push({ content, parameters });
      connection.wake();
    });
  }

  /** Passes the decoded fragments to the state machine. Call between steps. */
  async applyDecoded(): Promise<void> {
    for (let next = this.#decoded.shift(); next !== undefined; next = this.#decoded.shift()) {
      const { content, parameters } = next;
      if (isNewerVersion(this.#context.state, content)) {
        hold(this.#context.newest, content.fragment, parameters);
        this.#outbox.merged(content.fragment);
      }
      release(parameters);
      await this.#context.dispatch({ kind: 'opened', content });
    }
  }

  /** Loads a fragment's latest global parameters into the trainer. */
  async take({ fragment, keep, place }: IslandEffect & { readonly kind: 'take' }): Promise<void> {
    const { trainer, newest, counters } = this.#context;
    const kept: KeptProgress =
      keep.kind === 'share'
        ? keep
        : { ...keep, from: (keep.from === 'receipt' ? this.#applied : this.#snapshots)[fragment]! };
    const [seconds] = await this.#context.timed('take', () => trainer.take(fragment, newest[fragment]!, kept, place));
    counters.took('exchangeS', seconds);
    const isForEvaluation = keep.kind === 'share' && keep.share === 1;
    if (this.#context.state.work!.outer.carryOver && !isForEvaluation) hold(this.#applied, fragment, newest[fragment]!);
  }
}
