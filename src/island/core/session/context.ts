import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import { type Bytes, type Floats, floatBytes, isStored, release, zerosLike } from '../../../util/floats.ts';
import type { CoordinatorConnection, IslandPlatform, Span } from '../platform.ts';
import { type IslandEvent, type IslandState, newIsland } from '../state.ts';
import type { IslandExchange, IslandTrainer } from '../trainer-interface.ts';
import { Counters } from './counters.ts';

export interface SessionResources {
  readonly platform: IslandPlatform;
  readonly connection: CoordinatorConnection;
  readonly trainer: IslandTrainer;
  readonly exchange: IslandExchange;
  /** Runs an event through the state machine and performs its effects. */
  dispatch(event: IslandEvent): Promise<void>;
  /** Awaits a task that may take minutes, and answers a reconnection handshake meanwhile. */
  longTask<T>(task: Promise<T>): Promise<T>;
}

export class SessionContext implements SessionResources {
  readonly platform: IslandPlatform;
  readonly connection: CoordinatorConnection;
  /** A training loop's depends on the run, so it is set at the first welcome. */
  trainer: IslandTrainer;
  readonly exchange: IslandExchange;
  readonly dispatch: SessionResources['dispatch'];
  readonly longTask: SessionResources['longTask'];
  readonly counters: Counters;
  state: IslandState = newIsland;
  /** The global parameters of each fragment, at the versions in `state.newest`. */
  readonly newest: Floats[] = [];
  /** The run file as received, and the hashes of the preprocessing and the base model. */
  readonly given = { job: '', preparation: '', base: '' };
  hostKey = '';
  /** Whether the host still awaits commitments or answers, on which the island's payment depends. */
  owesAnswers = false;
  /** The id of the run, from the coordinator's challenge on. */
  run: string | undefined;
  #fault: { readonly error: unknown } | undefined;

  constructor(resources: SessionResources) {
    this.platform = resources.platform;
    this.connection = resources.connection;
    this.trainer = resources.trainer;
    this.exchange = resources.exchange;
    this.dispatch = resources.dispatch;
    this.longTask = resources.longTask;
    this.counters = new Counters(resources.platform);
    const { loop } = resources.platform;
    if (loop?.hasOwnModel) this.state = { ...newIsland, ownLoop: { addsNoise: loop.addsNoise } };
  }

  /** A fragment's latest global parameters as float32 bytes, without copying. */
  globalBytes(fragment: number): Bytes {
    return floatBytes(this.newest[fragment]!);
  }

  /** Sends a message, or drops it while the island is disconnected or still joining. */
  send(message: IslandMessage): void {
    if (this.state.link === 'joined') this.connection.send(message);
  }

  reportProgress(): void {
    const progress = this.counters.report(this.state.place);
    const { upBitsPerS } = this.platform;
    const { loggedWh, unreported } = this.platform.books ?? {};
    this.send({
      kind: 'progress',
      ...progress,
      ...(upBitsPerS == null ? {} : { upBitsPerS }),
      ...(loggedWh === undefined ? {} : { loggedWh }),
      ...(unreported === undefined ? {} : { unreported }),
    });
    if (this.state.training) this.counters.tellOwner(progress);
  }

  async snapshot(fragment: number): Promise<Float32Array> {
    const [seconds, own] = await this.timed('copy', () => this.trainer.snapshot(fragment));
    this.counters.took('exchangeS', seconds);
    return own;
  }

  /** Like {@link snapshot}, but on disk if the fragment's global parameters are. The caller releases the result. */
  async coldSnapshot(fragment: number): Promise<Floats> {
    const global = this.newest[fragment]!;
    if (!isStored(global) || this.trainer.snapshotInto === undefined) return this.snapshot(fragment);
    const own = zerosLike(global);
    try {
      const [seconds] = await this.timed('copy', () => this.trainer.snapshotInto!(fragment, own));
      this.counters.took('exchangeS', seconds);
      return own;
    } catch (error) {
      release(own);
      throw error;
    }
  }

  /** Runs a task concurrently with training. {@link throwIfFailed} rethrows the first error. */
  inBackground(task: () => Promise<void>): void {
    void task().catch((error: unknown) => {
      this.#fault ??= { error };
      this.connection.wake();
    });
  }

  throwIfFailed(): void {
    if (this.#fault !== undefined) throw this.#fault.error;
  }

  /** Times and traces a task that blocks training. */
  async timed<T>(name: string, task: () => Promise<T>): Promise<readonly [seconds: number, result: T]> {
    const { platform } = this;
    const startMs = platform.nowMs();
    const result = await task();
    const endMs = platform.nowMs();
    if (this.state.training) platform.trace({ lane: 'training', name, startMs, endMs });
    return [(endMs - startMs) / 1000, result];
  }

  /** Traces a task that overlaps with training. */
  async traced<T>(lane: Span['lane'], name: string, task: () => Promise<T>): Promise<T> {
    const { platform } = this;
    const startMs = platform.nowMs();
    const result = await task();
    platform.trace({ lane, name, startMs, endMs: platform.nowMs() });
    return result;
  }
}
