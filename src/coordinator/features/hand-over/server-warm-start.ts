import { maxStateBytes, STATE_PART_BYTES } from '../../../exchange/protocol/hand-over.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Peer } from '../../server/peer.ts';
import { canHandOver, distrustOf, MAX_TRAINED_PARAMETERS, sendState } from './server-offers.ts';
import { OptimizerStateStore } from './server-state-store.ts';
import { StateUploads } from './server-uploads.ts';
import { donorOf, MAX_UPLOAD_SHARE, maxWaitMs } from './warm-start.ts';

/**
 * Gives an island that joins midway the optimizer state of another (`outer.warmStart`), with the messages of a hand-over.
 * The upload begins when the island connects, so that it overlaps the download of the model. A run that nobody joins has
 * no such traffic. No round waits: the joining island starts only when it has the state, or has waited too long.
 */
export function warmStartFeature(context: FeatureContext): ServerFeature {
  const { blobs, aggregation, settings, nowMs, onNotice } = context.options;
  const parameters = aggregation.fragments[0]!.elements;
  const store = new OptimizerStateStore(context.options.store, blobs);
  const notices = new Set<string>();
  const notify = (island: string, why: string): void => {
    if (notices.has(why) || notices.size >= MAX_NOTICES) return;
    notices.add(why);
    onNotice?.(`${island} starts with an empty optimizer state, which raises the loss slightly: ${why}.`);
  };
  let transfers = 0;
  const uploads = new StateUploads({
    ...{ store, nowMs, runSteps: settings.steps, maxBytes: maxStateBytes(parameters) },
    nextTransfer: () => ++transfers,
    failed: () => {},
  });
  /** Connections that have had an update merged, and those of new processes that have yet to get a state. */
  const [warm, cold] = [new WeakSet<Peer>(), new WeakSet<Peer>()];
  let refreshed: Promise<void> = Promise.resolve();
  let nextUploadMs = Number.NEGATIVE_INFINITY;

  function refresh(): void {
    const hasState = (name: string): boolean => {
      const peer = context.peer(name);
      return peer !== undefined && warm.has(peer) && canHandOver(peer) && peer.capabilities.includes('warm-start');
    };
    const [donor, sinceMs] = [donorOf(context.state(), hasState), nowMs()];
    if (donor === undefined || sinceMs < nextUploadMs) return;
    nextUploadMs = Number.POSITIVE_INFINITY;
    refreshed = uploads.request(context.peer(donor)!, context.state().merges).then(() => {
      nextUploadMs = sinceMs + (nowMs() - sinceMs) / MAX_UPLOAD_SHARE;
    });
  }

  async function offer(peer: Peer): Promise<void> {
    const [transfer, timeout] = [++transfers, AbortSignal.timeout(maxWaitMs(context.state()))];
    const timedOut = new Promise<false>((resolve) => timeout.addEventListener('abort', () => resolve(false)));
    await Promise.race([refreshed, timedOut]);
    const stored = await store.newest();
    if (timeout.aborted) return notify(peer.name!, 'the upload of the state takes too long');
    if (stored === undefined) return notify(peer.name!, 'no other island could upload one');
    const distrust = distrustOf(context.state(), stored);
    if (distrust !== undefined) return notify(peer.name!, distrust);
    peer.channel.send({ kind: 'load-optimizer', transfer, bytes: stored.model.bytes, ifNewer: false });
    const sent = sendState(store, peer, stored, transfer, () => context.peers.isThere(peer) && !timeout.aborted);
    if ((await Promise.race([sent.then(() => true), timedOut]).catch(() => false)) && !timeout.aborted) return;
    peer.channel.send({ kind: 'load-optimizer', transfer, bytes: 0, ifNewer: false });
    if (context.peers.isThere(peer)) notify(peer.name!, 'the download of the state failed or takes too long');
  }

  return {
    messages: {
      resume(peer, island, { holds }) {
        // An island on the host's own disk continues from its checkpoint.
        if (holds.length > 0 || context.state().merges === 0 || peer.capabilities.includes('files')) return;
        if (parameters > MAX_TRAINED_PARAMETERS)
          return notify(island, 'the run trains more than 150 million parameters');
        if (!canHandOver(peer)) return notify(island, 'it is a Python island or is behind a relay');
        cold.add(peer);
        refresh();
      },
      ready: (peer, _, { restored }) => restored !== null && cold.delete(peer),
      'optimizer-failed'(peer, island, { transfer, reason }) {
        uploads.fail(peer, transfer, reason);
        if (!warm.has(peer)) notify(island, `it rejected the state of another island (${reason})`);
      },
    },
    uploads: {
      optimizer: {
        maxBytes: () => STATE_PART_BYTES,
        accepts: (peer, part) => uploads.accepts(peer, part),
        receive: (peer, _, part, { payload }) => uploads.receive(peer, part, payload),
      },
    },
    holdReady: (peer) => (cold.delete(peer) ? offer(peer) : undefined),
    onRecord(record) {
      if (record.kind !== 'merge') return;
      for (const { island, weight } of record.contributions) {
        const peer = context.peer(island);
        if (peer !== undefined && weight > 0) warm.add(peer);
      }
    },
    onIslandLeft: (island) => uploads.abandon(island),
    close: () => uploads.abandon(),
  };
}

/** Each reason is given once. Islands supply some of the text. */
const MAX_NOTICES = 10;
