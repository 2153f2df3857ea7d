import { expect, it } from 'vitest';
import type { SubmittedWork } from '../../../src/coordinator/server/work-checks.ts';
import type { Findings } from '../../../src/run/verification/findings-file.ts';
import type { Judgement } from '../../../src/run/verification/judge.ts';
import { RunChecks } from '../../../src/run/verification/verifier.ts';
import { HelioError } from '../../../src/util/errors.ts';

const NOTHING: Findings = { basis: '', handedInTokens: 0, repeatedTokens: 0, islands: {} };
const RIGHT: Judgement = { tokens: 100, distance: 0, tolerance: 0.002, likeness: 1, verdict: 'stands' };
const WRONG: Judgement = { tokens: 100, distance: 0.8, tolerance: 0.002, likeness: 0.3, verdict: 'false' };

/** A verifier for one rented island, with randomness controlled by the test. */
function opened(
  change: {
    readonly judgement?: () => Judgement;
    readonly findings?: Findings;
    readonly points?: string[];
    readonly canRepeatRounds?: boolean;
  } = {},
) {
  const { judgement = () => RIGHT, findings = NOTHING } = change;
  const refuted: string[] = [];
  const said: string[] = [];
  const world = { said, random: 0.99, kept: findings, refuted, repeated: 0, rests: 0, rolledBack: [] as string[] };
  const points = new Set(change.points);
  const checks = new RunChecks({
    job: { outer: { innerSteps: 10 } } as never,
    chanceOf: (invitation) => (invitation === 'rented' ? 0.1 : undefined),
    repeat: async () => {
      world.repeated++;
      return judgement();
    },
    mostWaiting: 4,
    canRepeatRounds: change.canRepeatRounds ?? true,
    findings,
    keep: (kept) => {
      world.kept = kept;
    },
    random: () => world.random,
    say: (sentence) => void said.push(sentence),
    rest: () => void world.rests++,
    restorePoints: {
      save: (id) => void points.add(id),
      drop: (id) => void points.delete(id),
      rollBack: (id, reason) => void (points.delete(id) && world.rolledBack.push(reason)),
    },
  });
  const handIn = (work: Partial<SubmittedWork> = {}): boolean => {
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
    } as unknown as SubmittedWork;
    const isPicked = checks.picks(handedIn, 'rented');
    if (isPicked) checks.check(handedIn);
    return isPicked;
  };
  return { checks, world, handIn };
}
const settled = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 5));

it('rolls a refuted island back once, also if the host was killed right after the verdict', async () => {
  const { world, handIn } = opened({ judgement: () => WRONG });
  handIn();
  await settled();
  handIn();
  expect(world.rolledBack).toEqual(['the work of attic failed verification']);
  expect(opened({ findings: world.kept, points: ['k'] }).world.rolledBack).toEqual(world.rolledBack);
});

it('verifies only paid islands', () => {
  const { checks } = opened();
  expect([checks.isChecked('rented'), checks.isChecked('friend'), checks.isChecked(null)]).toEqual([
    true,
    false,
    false,
  ]);
});

it("always verifies an island's first update, and later ones with falling probability", async () => {
  const { world, handIn } = opened();
  expect([handIn(), handIn()]).toEqual([true, false]);
  await settled();
  expect(handIn()).toBe(false);
  world.random = 0.07;
  expect(handIn()).toBe(true);
  await settled();
  // Two updates have passed by now.
  expect(handIn()).toBe(false);
  expect(world.kept).toMatchObject({ repeatedTokens: 200, islands: { k: { stood: 2, tokens: 200, refuted: null } } });
});

it('an island that is slow to reveal its optimizer state does not delay the others', async () => {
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

it("records false work with the island's signed claim, and does not recompute its work again", async () => {
  const { world, handIn } = opened({ judgement: () => WRONG });
  handIn({ hash: 'abc', work: { place: 0, moments: 'def', sketch: '', signature: 'ghi' } });
  await settled();
  expect(world.kept.islands.k!.refuted).toMatch(
    /gives a different result: the relative distance is 80 %, .* contribution abc, moments def, signature ghi/,
  );
  handIn();
  await settled();
  expect(world.repeated).toBe(1);
  // The island has rejoined.
  expect(world.refuted.length).toBe(2);
});

it('rejects an island the second time that it does not reveal its optimizer state', async () => {
  const { world, handIn } = opened();
  const moments = async () => 'not-shown' as const;
  handIn({ moments });
  await settled();
  expect(world.refuted).toEqual([]);
  expect(handIn({ moments })).toBe(true);
  await settled();
  expect(world.refuted[0]).toMatch(/after 2 requests/);
});

it('rejects a claim of more tokens than the steps contain', async () => {
  const { world, handIn } = opened({ judgement: () => ({ ...RIGHT, verdict: 'false' }) });
  handIn({ tokens: 101 });
  await settled();
  expect(world.refuted[0]).toContain('claims 101 tokens, but its 10 steps have 100');
});

it('tolerates inconclusive rounds up to a limit', async () => {
  const { world, handIn } = opened({ judgement: () => ({ ...WRONG, verdict: 'open' }) });
  for (let round = 1; round <= 8; round++) {
    expect([handIn(), world.refuted.length]).toEqual([true, 0]);
    await settled();
  }
  expect(world.refuted[0]).toMatch(/8 rounds in a row could not be verified/);
  expect(world.said.filter((each) => each.includes('lower outer.innerSteps'))).toEqual([world.said[0]]);
});

it('treats an impossible optimizer state as false work, but not an error on the host', async () => {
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

it('rejects an island that keeps skipping ahead in the schedule, but tolerates it once', async () => {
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

it('verifies again after a disconnection, and does not pay an island that was never verified', async () => {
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

it('finishes pending checks when the run ends, and then ignores missing replies', async () => {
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

it('ends the checks of a known island once its rounds cannot be repeated, unless it is refuted', () => {
  const honest = { island: 'attic', stood: 1, tokens: 100, refuted: null };
  const findings = { ...NOTHING, islands: { honest, cheat: { ...honest, refuted: 'False work' } } };
  const methods = (canRepeatRounds: boolean) =>
    ['honest', 'cheat'].map((key) => opened({ findings, canRepeatRounds }).checks.methodOf(key));
  expect([methods(true), methods(false)]).toEqual([
    ['rounds', 'rounds'],
    [undefined, 'rounds'],
  ]);
});
