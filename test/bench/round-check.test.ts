import { expect, it } from 'vitest';
import { gainOf } from '../../bench/verification/round-check/gain.ts';
import { CHEATS, checkedRounds } from '../../bench/verification/round-check/rounds.ts';
import { seededRandom } from '../../src/util/random.ts';

it('recomputation confirms honest rounds and detects every cheat', async () => {
  const { honest, cheats } = await checkedRounds(2);
  for (const judgement of honest) expect(judgement).toMatchObject({ verdict: 'stands' });
  for (const { name } of CHEATS) expect(cheats.get(name), name).toMatchObject([{ verdict: 'false' }]);
});

it('a cheater who is caught earns less than an honest island, however long the cheating is delayed', () => {
  const gain = (costs: number, found: number, honestFor: number) =>
    gainOf({ costs, found, honestFor }, 1, 50_000, seededRandom(1)).gain;
  const honest = gain(1, 0, Number.POSITIVE_INFINITY);
  for (const honestFor of [0, 1, 4, 16, 64]) expect(gain(0, 1, honestFor)).toBeLessThan(honest);
  // A cheater who is never caught earns more, which is why checks are needed.
  expect(gain(0, 0, 0)).toBeGreaterThan(honest);
});
