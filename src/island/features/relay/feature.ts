import type { IslandFeature } from '../../core/session/feature.ts';
import { applyRegionAverage, RegionAverages, syncWithRelay } from './regional-averaging.ts';

const ignore = (): void => {};

/** An island behind a relay. The relay is transparent to it, except for regional averaging. */
export const relayFeature: IslandFeature = {
  messages: {
    region: (turn, { merges }) => turn.update({ regionMerges: merges }),
    // The coordinator sends these only to relays.
    relaying: ignore,
    payload: ignore,
    sum: ignore,
  },
  events: { met: (turn, { fragment, version }) => applyRegionAverage(turn, fragment, version) },
  onConnected: (turn) => turn.update({ regionMerges: 1 }),
  onStep: syncWithRelay,

  session(context) {
    const { connection, trainer, exchange, newest } = context;
    const averages = new RegionAverages(exchange, () => connection.wake());
    return {
      effects: {
        async meet({ content }) {
          const own = await context.snapshot(content.fragment);
          context.inBackground(async () => {
            const packed = await averages.pack(content, own);
            // Only relays accept this upload. After a failover to the coordinator, it would be a protocol error.
            if (context.state.regionMerges > 1) await connection.transfer(packed, 0);
          });
        },
        average: (effect) => averages.take(trainer, effect, newest[effect.fragment]!),
      },
      onTransfer(content, payload) {
        if (content.kind === 'regional') context.inBackground(() => averages.open(content, payload));
      },
      async afterMerges() {
        for (let next = averages.next(); next !== undefined; next = averages.next())
          await context.dispatch({ kind: 'met', fragment: next.fragment, version: next.version });
      },
    };
  },
};
