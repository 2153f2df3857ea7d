import type { IslandFeature } from '../../core/session/feature.ts';

const ignore = (): void => {};

/**
 * Butterfly all-reduce between islands. It works below the session: `direct-link.ts` handles these messages on the
 * coordinator connection and delivers ordinary merged fragments. An island without a direct link ignores them.
 */
export const butterflyFeature: IslandFeature = {
  messages: { reduce: ignore, gather: ignore, missing: ignore },
};
