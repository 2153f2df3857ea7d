import { contextOf, type SumContext } from '../../src/exchange/privacy/secure-sum/committee.ts';
import { fixedPointOf } from '../../src/exchange/privacy/secure-sum/fixed-point.ts';
import type { MaskingKeys } from '../../src/exchange/privacy/secure-sum/keys.ts';
import { maskedBytes, openSum, packMasked } from '../../src/exchange/privacy/secure-sum/masked.ts';
import { addMasks, type Mask } from '../../src/exchange/privacy/secure-sum/masks.ts';
import { type Masking, maskingOf, sharesOf } from '../../src/exchange/privacy/secure-sum/site.ts';
import { unmask } from '../../src/exchange/privacy/secure-sum/unmask.ts';
import type { ShareHolders } from '../../src/exchange/protocol/secure-sum.ts';
import { quickKeys } from '../../test/exchange/privacy/quick-keys.ts';
import type { Figure } from '../common/figures.ts';

const RULE = { secureAggregation: { minSites: 3, range: 8 } };
const NOISE = { ...RULE, differentialPrivacy: { clip: 1, noise: 1 } };
const PART = { round: 1, model: 'the model' };
const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

/** A large sum leaves thousands of masks to remove, all equally expensive, so time this many and extrapolate. */
const MEASURED_MASKS = 400;

/**
 * Single-core CPU cost of secure aggregation for a site, a committee member and the coordinator, and its bandwidth
 * overhead.
 */
export function secureSums(short: boolean): readonly Figure[] {
  if (short) return secureSum(10, 100_000);
  const numbers = 1_000_000;
  return [
    ...secureSum(10, numbers),
    ...secureSum(100, numbers),
    ...secureSum(100, numbers, 'all'),
    ...secureSum(1_000, numbers),
  ];
}

interface Submission {
  readonly site: number;
  readonly round: number;
  readonly masking: Masking;
}

function secureSum(count: number, numbers: number, holders?: ShareHolders): readonly Figure[] {
  const figures: Figure[] = [];
  const name = holders === undefined ? `${count}` : `${count}-${holders}`;
  const add = (id: string, value: number, unit: string, note: string): void =>
    void figures.push({ id: `federated.secure-${name}.${id}`, value, unit, target: null, met: null, note });
  const keys = Array.from({ length: count }, () => quickKeys(random));
  const sites = keys.map((own, i) => ({
    island: `site-${i}`,
    key: 'k'.repeat(43),
    masking: own.public,
    signature: 's'.repeat(86),
  }));
  const sum = { session: '0-0', sites, wholeWeight: 1 };
  const context = contextOf('bench', 0, 0, sum, holders);
  const rank = ({ site }: Submission): number => (context.committee.includes(site) ? 1 : 0);
  const update = Float32Array.from({ length: numbers }, (_, i) => Math.sin(i));
  const of = `${numbers.toLocaleString('en-US')} parameters`;

  const [agreeS, first] = timed(() => maskingOf(withoutAgreements(keys[0]!), 0, context, PART, random));
  const hiding = { masks: first.masks, rule: RULE, sites: count, weight: 1, seed: random(32) };
  const [maskS, { encoded }] = timed(() => packMasked(update, hiding));
  const [noiseS] = timed(() => packMasked(update, { ...hiding, rule: NOISE }));
  add('site', agreeS + maskS, 's', `a site masks ${of}, including ${agreeS.toPrecision(2)} s for key agreement`);
  add('site-with-noise', agreeS + noiseS, 's', 'the same with differential privacy');
  const overheadBytes = first.commitments.length + first.sealed.reduce((bytes, { length }) => bytes + length, 0);
  add(
    'bytes',
    (maskedBytes(numbers) + (4 / 3) * overheadBytes) / (4 * numbers),
    'times',
    'upload per site relative to float32',
  );
  add('list', JSON.stringify(sum).length / 1000, 'kB', 'participant list sent to each site, per sum');

  const all = keys.map((own, site) => ({ site, round: 1, masking: maskingOf(own, site, context, PART, random) }));
  // Committee members drop out last, because unmasking needs a threshold of them.
  const leaving = all.toSorted((a, b) => rank(a) - rank(b));
  for (const share of [0, 0.1, 0.3]) {
    const survivors = leaving.slice(Math.round(share * count)).toSorted((a, b) => a.site - b.site);
    const dropouts = `${100 * share} % of the sites drop out before uploading`;
    const members = survivors
      .map(({ site }) => site)
      .filter((site) => context.committee.includes(site))
      .slice(0, context.threshold);
    const [memberS] = timed(() => answerOf(withoutAgreements(keys[members[0]!]!), members[0]!, context, survivors));
    const answers = new Map(
      members.map((site) => [context.committee.indexOf(site), answerOf(keys[site]!, site, context, survivors)]),
    );
    const commitments = survivors.map(({ masking }) => masking.commitments);
    const [unmaskS, opened] = timed(() => unmask(context, survivors, commitments, answers, random));
    if (opened.kind !== 'open') throw new Error('unmasking the sum failed');
    const [addS] = timed(() => {
      // The run time does not depend on the payloads' values.
      const payloads = survivors.map(() => () => encoded.payload);
      openSum(payloads, numbers, [], fixedPointOf(RULE, count));
    });
    const masksS = secondsOf(opened.masks, numbers);
    add(
      `coordinator-${100 * share}`,
      unmaskS + addS + masksS,
      's',
      `the coordinator sums the updates and removes ${opened.masks.length.toLocaleString('en-US')} masks (${masksS.toPrecision(2)} s, parallelizable); ${dropouts}`,
    );
    add(`member-${100 * share}`, memberS, 's', 'a committee member returns its shares');
  }
  return figures;
}

/** Clears the cached key agreements. */
const withoutAgreements = (keys: MaskingKeys): MaskingKeys => ({ ...keys, agreed: new Map() });

function answerOf(own: MaskingKeys, site: number, context: SumContext, survivors: readonly Submission[]): Uint8Array {
  const place = context.committee.indexOf(site);
  const sealed = survivors.map(({ masking, ...sender }) => ({ ...sender, sealed: masking.sealed[place]! }));
  return sharesOf(own, site, context, sealed)!;
}

function secondsOf(masks: readonly Mask[], numbers: number): number {
  const some = masks.slice(0, MEASURED_MASKS);
  const [seconds] = timed(() => addMasks(new Uint32Array(numbers), some));
  return (seconds * masks.length) / some.length;
}

/** CPU time, which is independent of other load on the machine. */
function timed<T>(work: () => T): readonly [seconds: number, result: T] {
  const before = process.cpuUsage();
  const result = work();
  const { user, system } = process.cpuUsage(before);
  return [(user + system) / 1e6, result];
}
