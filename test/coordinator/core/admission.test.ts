import { expect, it } from 'vitest';
import { requireOwnKey } from '../../../src/coordinator/core/membership/admission.ts';
import { allIslands } from '../../../src/coordinator/core/membership/roster.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { settingsFor, World } from '../world.ts';

it('secure aggregation refuses two names with one key', () => {
  const world = new World({ settings: settingsFor(), islands: 3, random: seededRandom(1), stepMs: () => 100 }).run(
    5_000,
  );
  const { islands } = world.state;
  const [first] = allIslands(islands);
  expect(() => requireOwnKey({ islands }, { island: 'another', key: first!.key })).toThrow(
    /has the same key as another/,
  );
  // Rejoining under the same name, and joining with another key, are allowed.
  requireOwnKey({ islands }, { island: first!.name, key: first!.key });
  requireOwnKey({ islands }, { island: 'another', key: 'new' });
});
