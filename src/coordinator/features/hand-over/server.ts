import { maxStateBytes, STATE_PART_BYTES } from '../../../exchange/protocol/hand-over.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { HelioError } from '../../../util/errors.ts';
import { currentPlan } from '../../core/schedule/round-state.ts';
import { isOver } from '../../core/state.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Peer } from '../../server/peer.ts';
import { canHandOver, distrustOf, MAX_TRAINED_PARAMETERS, sendState } from './server-offers.ts';
import { OptimizerStateStore } from './server-state-store.ts';
import { StateUploads, uploadTimeoutMs } from './server-uploads.ts';
import { warmStartFeature } from './server-warm-start.ts';

/** Lets a scheduler decide which islands train. The decisions are logged, so they survive a restart of the host. */
export interface HandOverControl {
  /** At most this many islands train at once, from the next merge on; null for all. The others are on standby. */
  limit(maxIslands: number | null): void;
  /**
   * Stops an island, and keeps it on standby until {@link recall} or until a new process joins under its name.
   * Resolves once its steps are merged and its optimizer state is stored, or it has failed to deliver them.
   *
   * @param inPlace the run is expected to continue on the same machine, which keeps the optimizer state
   */
  relieve(island: string, inPlace?: boolean): Promise<void>;
  recall(island: string): void;
  /** Whether the run has paused in place, and only that machine has the current optimizer state. */
  isStateAway(): Promise<boolean>;
}

export interface HandOverFeature extends ServerFeature {
  /** Undefined if the run does not hand over. */
  readonly control: HandOverControl | undefined;
}

/** Moves the optimizer state from island to island (`protocol/hand-over.ts`). `merge.ts` decides when. */
export function handOverFeature(context: FeatureContext): HandOverFeature {
  const { handsOver, startsWarm } = context.options.settings;
  if (handsOver !== true) return { control: undefined, ...(startsWarm && warmStartFeature(context)) };
  const handOvers = new HandOvers(context);
  const { uploads } = handOvers;
  return {
    control: {
      limit(maxIslands) {
        if (maxIslands !== null && !(Number.isInteger(maxIslands) && maxIslands >= 1))
          throw new RangeError(`the limit must be at least one island, not ${maxIslands}`);
        context.take({ kind: 'islands-limited', maxIslands });
      },
      async relieve(name, inPlace = false) {
        if (inPlace) handOvers.pausing.add(name);
        context.take({ kind: 'relief-ordered', name, isRelieved: true });
        await context.effects.settled();
        await handOvers.stopped(name);
        handOvers.pausing.delete(name);
      },
      isStateAway: () => handOvers.isStateAway(),
      recall: (name) => context.take({ kind: 'relief-ordered', name, isRelieved: false }),
    },
    effects: {
      relieve: ({ island }) => handOvers.relieve(island),
      'back-up-optimizer': ({ island, merges }) => handOvers.backUp(island, merges),
      'load-optimizer': ({ island, ifNewer }) => handOvers.offer(island, ifNewer),
    },
    messages: {
      relieved: (_, island) => handOvers.endWait(island, true),
      'kept-optimizer': (peer, island, { model }) => handOvers.noteKept(peer, island, model),
      'deliver-optimizer': (peer, island, { model }) => handOvers.acceptDelivery(peer, island, model),
      'optimizer-failed': (peer, _, { transfer, reason }) => handOvers.failed(peer, transfer, reason),
    },
    uploads: {
      optimizer: {
        maxBytes: () => STATE_PART_BYTES,
        accepts: (peer, part) => uploads.accepts(peer, part),
        receive: (peer, _, part, { payload }) => uploads.receive(peer, part, payload),
      },
    },
    ...ownResults(),
    onIslandLeft(island) {
      uploads.abandon(island);
      handOvers.endWait(island, false);
    },
    close: () => handOvers.close(),
  };
}

/** Spares an island the download of a merge that equals its own update, as each merge of a lone island does. */
function ownResults(): Pick<ServerFeature, 'inspectUpdate' | 'routeResult'> {
  // By connection, because a new process of the island no longer has its update.
  const uploaded = new WeakMap<Peer, { readonly hash: string; readonly round: number; readonly version: number }>();
  return {
    inspectUpdate(peer, _, { round, version }, { hash }) {
      if (canHandOver(peer)) uploaded.set(peer, { hash, round, version });
      return undefined;
    },
    async routeResult({ version, contributions }, { content, hash: sameAs }) {
      const payload = new Uint8Array(0);
      const reference = { content: { ...content, sameAs }, payload, hash: await contentHash(payload) };
      return (peer) => {
        const own = uploaded.get(peer);
        const isMerged = contributions.some(({ island, round }) => island === peer.name && round === own?.round);
        if (!isMerged || own?.hash !== sameAs || own.version !== version - 1) return false;
        // The island reconnects for the model if its connection fails.
        peer.channel.transfer(reference).catch(() => {});
        return true;
      };
    },
  };
}

interface Relief {
  /** Ends the wait for the island's last steps. */
  readonly endWait: (isMerged: boolean) => void;
  readonly ended: Promise<void>;
}

class HandOvers {
  readonly uploads: StateUploads;
  /** The islands that are being relieved for a pause in place. */
  readonly pausing = new Set<string>();
  readonly #context: FeatureContext;
  readonly #store: OptimizerStateStore;
  readonly #parameters: number;
  readonly #reliefs = new Map<string, Relief>();
  /** The latest state that each connection was offered, and the island that uploaded it, unless it is its own. */
  readonly #offers = new WeakMap<Peer, { readonly transfer: number; readonly from: string | undefined }>();
  /** The hash of the model whose optimizer state each connection has on its disk. */
  readonly #kept = new WeakMap<Peer, string>();
  /** The number of merges at the last pause in place. */
  #pausedAtMerges: number | undefined;
  readonly #notices = new Set<string>();
  #transfers = 0;
  #isClosed = false;

  constructor(context: FeatureContext) {
    const { store, blobs, aggregation, settings, nowMs } = context.options;
    this.#context = context;
    this.#store = new OptimizerStateStore(store, blobs);
    this.#parameters = aggregation.fragments[0]!.elements;
    this.uploads = new StateUploads({
      store: this.#store,
      runSteps: settings.steps,
      maxBytes: maxStateBytes(this.#parameters),
      nowMs,
      nextTransfer: () => ++this.#transfers,
      failed: (island, reason) => this.#notify(`The optimizer state of ${island} was not stored: ${reason}`),
    });
  }

  backUp(island: string, merges: number): void {
    const peer = this.#context.peer(island);
    // An island on the host's own disk keeps its checkpoints in the run's folder.
    if (peer === undefined || peer.capabilities.includes('files') || this.#obstacleOf(peer) !== undefined) return;
    if (this.#isBackupDue) void this.uploads.request(peer, merges);
  }

  /** A traffic cap is spent on merges, which are several times smaller than a backup. */
  get #isBackupDue(): boolean {
    return this.#context.options.settings.measured?.maxRounds === undefined && this.uploads.isBackupDue;
  }

  relieve(island: string): void {
    const { options, state, take } = this.#context;
    const peer = this.#context.peer(island);
    this.endWait(island, false);
    const { promise: merged, resolve: endWait } = Promise.withResolvers<boolean>();
    // In a shared round, the island's steps are merged only when the others have finished theirs.
    const waitMs = uploadTimeoutMs(4 * this.#parameters) + (currentPlan(options.settings, state())?.roundMs ?? 0);
    const timer = setTimeout(() => endWait(false), waitMs).unref();
    if (peer !== undefined && canHandOver(peer)) peer.channel.send({ kind: 'relieve' });
    else endWait(false);
    const relief: Relief = {
      endWait,
      ended: merged
        .then((isMerged) => (isMerged ? this.#collect(peer!, island) : undefined))
        .catch((error: unknown) => this.#notify(`The optimizer state of ${island} was not stored: ${reasonOf(error)}`))
        .then(() => {
          clearTimeout(timer);
          if (this.#reliefs.get(island) !== relief) return;
          this.#reliefs.delete(island);
          if (peer !== undefined && canHandOver(peer)) peer.channel.send({ kind: 'released' });
          take({ kind: 'handed-over', name: island });
        }),
    };
    this.#reliefs.set(island, relief);
  }

  endWait(island: string, isMerged: boolean): void {
    this.#reliefs.get(island)?.endWait(isMerged);
  }

  async stopped(island: string): Promise<void> {
    while (this.#reliefs.has(island)) await this.#reliefs.get(island)!.ended;
  }

  /** Stores the state of an island that has stopped, unless another trains on or the backup is as new. */
  async #collect(peer: Peer, island: string): Promise<void> {
    const { merges, handOver } = this.#context.state();
    const isCurrent = handOver?.current.includes(island) === true;
    if (this.pausing.has(island)) {
      // An island that has resumed and taken no step still has the state on its disk.
      if (!isCurrent) return;
      await this.uploads.idle();
      if (!this.#mayAsk(peer)) return;
      await this.uploads.request(peer, merges, true);
      if (await this.#hasKept(peer)) this.#pausedAtMerges = merges;
      // The backups keep their schedule, in case the machine never returns.
      if (!this.#isBackupDue) return;
    }
    const hasState = isCurrent || (await this.#hasKept(peer));
    if (hasState && !(await this.#isStored()) && this.#mayAsk(peer)) await this.uploads.request(peer, merges);
  }

  #mayAsk(peer: Peer): boolean {
    const { islands, phase } = this.#context.state();
    const isNeeded = islands.training.size === 0 && !isOver(phase) && !this.#isClosed;
    return isNeeded && this.#context.peers.isThere(peer) && this.#obstacleOf(peer) === undefined;
  }

  async #isStored(): Promise<boolean> {
    return (await this.#store.newest())?.model.merges === this.#context.state().merges;
  }

  /** By hash, because a rollback or a restored backup gives other parameters the same version. */
  async #hasKept(peer: Peer): Promise<boolean> {
    const model = this.#kept.get(peer);
    return model !== undefined && model === (await this.#context.options.aggregation.digest(0)).hash;
  }

  noteKept(peer: Peer, island: string, model: string): void {
    this.#kept.set(peer, model);
    if (this.pausing.has(island)) this.uploads.abandon(island);
  }

  async isStateAway(): Promise<boolean> {
    return this.#pausedAtMerges === this.#context.state().merges && !(await this.#isStored());
  }

  /** The connection only uploads. It sends no `resume`, so the run's state machine never gives it work, and it expires. */
  async acceptDelivery(peer: Peer, island: string, model: string): Promise<void> {
    if (peer.stage !== 'admitted') return;
    peer.stage = 'joined';
    this.#kept.set(peer, model);
    const { merges, handOver } = this.#context.state();
    const hasState = handOver?.current.includes(island) === true && (await this.#hasKept(peer));
    if (hasState && !(await this.#isStored()) && this.#mayAsk(peer)) await this.uploads.request(peer, merges);
    peer.channel.send({ kind: 'released' });
  }

  /** Announces the stored state before the island is told to start, and sends it in the background. */
  async offer(island: string, ifNewer: boolean): Promise<void> {
    const peer = this.#context.peer(island);
    if (peer === undefined) return;
    const reset = (why: string): void =>
      ifNewer ? undefined : this.#notify(`${island} continues without the previous optimizer state: ${why}.`);
    const obstacle = this.#obstacleOf(peer);
    if (obstacle !== undefined) return reset(obstacle);
    if (await this.#hasKept(peer)) {
      const transfer = ++this.#transfers;
      this.#offers.set(peer, { transfer, from: undefined });
      return peer.channel.send({ kind: 'load-optimizer', transfer, bytes: 0, ifNewer, kept: true });
    }
    const stored = await this.#store.newest();
    if (stored === undefined) return reset('the host has none');
    const distrust = distrustOf(this.#context.state(), stored);
    if (distrust !== undefined) return reset(distrust);
    const transfer = ++this.#transfers;
    this.#offers.set(peer, { transfer, from: stored.model.island });
    peer.channel.send({ kind: 'load-optimizer', transfer, bytes: stored.model.bytes, ifNewer });
    const isWanted = (): boolean => this.#context.peers.isThere(peer) && this.#offers.get(peer)?.transfer === transfer;
    sendState(this.#store, peer, stored, transfer, isWanted).catch((error: unknown) => {
      peer.channel.send({ kind: 'load-optimizer', transfer, bytes: 0, ifNewer });
      reset(reasonOf(error).replace(/\.$/, ''));
    });
  }

  /** The host does not act on a rejection: it cannot tell which of the two islands is at fault. */
  async failed(peer: Peer, transfer: number, reason: string): Promise<void> {
    const offer = this.#offers.get(peer);
    if (offer?.transfer !== transfer) return this.uploads.fail(peer, transfer, reason);
    this.#offers.delete(peer);
    if (offer.from !== undefined)
      return this.#notify(
        `${peer.name} rejected the optimizer state of ${offer.from}, and continues without it: ${reason}`,
      );
    this.#notify(`${peer.name} could not load the optimizer state that it had kept, and gets the backup: ${reason}`);
    this.#kept.delete(peer);
    await this.offer(peer.name!, false);
    peer.channel.send({ kind: 'load-optimizer', transfer, bytes: 0, ifNewer: false });
  }

  close(): void {
    this.#isClosed = true;
    this.uploads.abandon();
    for (const { endWait } of this.#reliefs.values()) endWait(false);
  }

  /** Why an island neither uploads nor receives the optimizer state. */
  #obstacleOf(peer: Peer): string | undefined {
    if (this.#parameters > MAX_TRAINED_PARAMETERS) return 'the run trains more than 150 million parameters';
    if (peer.relay !== undefined) return 'it is behind a relay';
    return canHandOver(peer) ? undefined : 'it is a Python island or has data of its own';
  }

  #notify(sentence: string): void {
    if (this.#isClosed || this.#notices.has(sentence) || this.#notices.size >= MAX_NOTICES) return;
    this.#notices.add(sentence);
    this.#context.options.onNotice?.(sentence);
  }
}

/** Islands supply some of the text. */
const MAX_NOTICES = 100;

const reasonOf = (error: unknown): string => (error instanceof HelioError ? error.what : String(error));
