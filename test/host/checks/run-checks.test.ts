import { expect, it } from 'vitest';
import type { HandedInWork } from '../../../src/coordinator/server/work-checks.ts';
import type { Findings } from '../../../src/run/verification/findings-file.ts';
import type { Judgement } from '../../../src/run/verification/judge.ts';
import { RunChecks } from '../../../src/run/verification/run-checks.ts';
import { HelioError } from '../../../src/util/errors.ts';

const NOTHING: Findings = { basis: '', handedInTokens: 0, repeatedTokens: 0, islands: {} };
const RIGHT: Judgement = { tokens: 100, distance: 0, tolerance: 0.002, likeness: 1, verdict: 'stands' };
const WRONG: Judgement = { tokens: 100, distance: 0.8, tolerance: 0.002, likeness: 0.3, verdict: 'false' };

/** Checks of one rented island; chance is what the test says. */
function opened(change: { readonly judgement?: () => Judgement; readonly findings?: Findings } = {}) {
  const { judgement = () => RIGHT, findings = NOTHING } = change;
  const refuted: string[] = [];
  const world = { random: 0.99, kept: findings, refuted, repeated: 0, rests: 0 };
  const checks = new RunChecks({
    job: { outer: { innerSteps: 10 } } as never,
    chanceOf: (invitation) => (invitation === 'rented' ? 0.1 : undefined),
    repeat: async () => {
      world.repeated++;
      return judgement();
    },
    mostWaiting: 4,
    findings,
    keep: (kept) => {
      world.kept = kept;
    },
    random: () => world.random,
    say: () => {},
    rest: () => void world.rests++,
  });
  const handIn = (work: Partial<HandedInWork> = {}): boolean => {
    const handedIn = {
      island: 'attic',
      key: 'k',
      runStep: 0,
      steps: 10,
      tokens: 100,
      work: { place: 0 },
      moments: async () => new Uint8Array(4),
      refute: (reason: string) => refuted.push(reason),
      ...work,
    } as unknown as HandedInWork;
    const isPicked = checks.picks(handedIn, 'rented');
    if (isPicked) checks.check(handedIn);
    return isPicked;
  };
  return { checks, world, handIn };
}
const settled = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 5));

it('only islands that are paid are checked', () => {
  const { checks } = opened();
  expect([checks.isChecked('rented'), checks.isChecked('friend'), checks.isChecked(null)]).toEqual([
    true,
    false,
    false,
  ]);
});

it('the first contribution of an island is always looked at, and later ones by chance, ever more seldom', async () => {
  const { world, handIn } = opened();
  expect([handIn(), handIn()]).toEqual([true, false]);
  await settled();
  expect(handIn()).toBe(false);
  world.random = 0.07;
  expect(handIn()).toBe(true);
  await settled();
  // Two have stood by now.
  expect(handIn()).toBe(false);
  expect(world.kept).toMatchObject({ repeatedTokens: 200, islands: { k: { stood: 2, tokens: 200, refuted: null } } });
});

it('one that is slow to show what it began with holds up no other', async () => {
  const { world, handIn } = opened();
  const { promise, resolve } = Promise.withResolvers<'not-shown'>();
  handIn({ moments: () => promise });
  handIn({ key: 'other' });
  await settled();
  expect([Object.keys(world.kept.islands), world.rests]).toEqual([['other'], 0]);
  resolve('not-shown');
  await settled();
  expect(world.rests).toBe(1);
});

it('false work is written down with what its island has signed, and is looked at no more', async () => {
  const { world, handIn } = opened({ judgement: () => WRONG });
  handIn({ hash: 'abc', work: { place: 0, moments: 'def', sketch: '', signature: 'ghi' } });
  await settled();
  expect(world.kept.islands.k!.refuted).toMatch(
    /lead elsewhere: by 80 % .* contribution abc, moments def, signature ghi/,
  );
  handIn();
  await settled();
  expect(world.repeated).toBe(1);
  // It came again.
  expect(world.refuted.length).toBe(2);
});

it('who twice does not show what it began with is refuted, and not the first time', async () => {
  const { world, handIn } = opened();
  const moments = async () => 'not-shown' as const;
  handIn({ moments });
  await settled();
  expect(world.refuted).toEqual([]);
  expect(handIn({ moments })).toBe(true);
  await settled();
  expect(world.refuted[0]).toMatch(/asked 2 times/);
});

it('nobody is paid for tokens that his steps do not have', async () => {
  const { world, handIn } = opened({ judgement: () => ({ ...RIGHT, verdict: 'false' }) });
  handIn({ tokens: 101 });
  await settled();
  expect(world.refuted[0]).toContain('claims 101 tokens, and its 10 steps have 100');
});

it('where rounding alone leads anywhere nobody is accused, until that is too often', async () => {
  const { world, handIn } = opened({ judgement: () => ({ ...WRONG, verdict: 'open' }) });
  for (let round = 1; round <= 8; round++) {
    expect([handIn(), world.refuted.length]).toEqual([true, 0]);
    await settled();
  }
  expect(world.refuted[0]).toMatch(/8 rounds in a row could not be checked/);
});

it('moments that no training leads to are false work; what fails here is nobody’s fault', async () => {
  const impossible = opened({
    judgement: () => {
      throw new HelioError('HELIO-4004', 'They are too long.', '');
    },
  });
  impossible.handIn();
  const full = opened({
    judgement: () => {
      throw new HelioError('HELIO-2001', 'There is no memory.', '');
    },
  });
  full.handIn();
  await settled();
  expect(impossible.world.refuted[0]).toContain('too long');
  expect(full.world.refuted).toEqual([]);
});

it('an island cannot choose a place in the schedule where steps are short; one whose work was dropped may be there once', async () => {
  const { world, handIn } = opened();
  const ahead = { work: { place: 41, moments: '', sketch: '', signature: '' } };
  handIn(ahead);
  await settled();
  expect([world.refuted, world.kept.islands, world.repeated]).toEqual([[], {}, 0]);
  for (let round = 2; round <= 8; round++) {
    handIn(ahead);
    await settled();
  }
  expect(world.refuted[0]).toContain('step 41');
});

it('who is cut off is asked again, and who was never seen is not paid', async () => {
  const { checks, world, handIn } = opened();
  const moments = async () => 'cut-off' as const;
  expect([handIn({ moments }), handIn({ key: 'other' })]).toEqual([true, true]);
  await settled();
  expect(handIn({ moments })).toBe(true);
  await settled();
  expect(world.refuted).toEqual([]);
  await checks.finish();
  expect(world.kept.islands).toMatchObject({
    k: { refuted: expect.stringContaining('none could be') },
    other: { refuted: null },
  });
});

it('when the run is over, what was begun is finished, and silence counts no more', async () => {
  const { checks, world, handIn } = opened();
  const { promise, resolve } = Promise.withResolvers<'cut-off'>();
  handIn({ moments: () => promise });
  const over = checks.finish();
  resolve('cut-off');
  await over;
  expect(handIn({ moments: async () => 'not-shown' })).toBe(true);
  await settled();
  expect([world.refuted, world.kept.islands]).toEqual([[], {}]);
});
