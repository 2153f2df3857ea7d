import { describe, expect, it } from 'vitest';
import { combinationNotices } from '../../../src/coordinator/config/checks/combination-checks.ts';
import { checkOuter, checkResumedSettings, outerNotices } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { divergenceRemedy } from '../../../src/coordinator/config/checks/stability-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { STRATEGY_NAMES } from '../../../src/exchange/protocol/run-file/outer-names.ts';

const job = (outer: string, more = 'stop: { steps: 2000 }') =>
  resolveJob(parseRunFile(`data: a\nouter: { ${outer} }\n${more}`, 'f'), 'f');

/** Some strategies are made for one inner optimizer, and all for long runs. */
const innerFor = (strategy: string): string =>
  `stop: { steps: 20000 }\ninner: { optimizer: ${{ muloco: 'muon', scaffold: 'sgd' }[strategy] ?? 'adamw'} }`;

describe('conflicting outer settings', () => {
  it.each([
    ['upCodec: top-1/64+int4, errorFeedback: false', /that part is never sent/],
    ['fastLinkCodec: int8, schedule: fixed', /gives some islands another codec/],
    ['quorum: 5', /quorum 5 is more than the 4 islands/],
    ['innerSteps: 10, overlapSteps: 10', /overlapSteps 10 must be less than outer\.innerSteps 10/],
    ['innerSteps: 3, fragments: 4', /fragments 4 is more than outer\.innerSteps 3/],
    ['localShare: 0.5', /mixingAlpha 0\.5 mixes in .*outer\.overlapSteps is 0/],
    ['oneStepDelay: true', /maxStaleness 0 excludes them/],
    ['oneStepDelay: true, maxStaleness: 1, pull: due', /oneStepDelay needs synchronous rounds/],
    ['oneStepDelay: true, maxStaleness: 1, localShare: 0.5, overlapSteps: 2', /merges are not applied on arrival/],
    [
      'carryOver: true, localShare: 0.5, overlapSteps: 2',
      /carryOver keeps everything .*mixingAlpha 0\.5 keeps only a share/,
    ],
    ['carryOver: true, oneStepDelay: true, maxStaleness: 1', /carryOver applies when a merge arrives/],
    [
      'oneStepDelay: true, maxStaleness: 1, exactOverlap: true',
      /exactOverlap applies a merge at a fixed step, .*oneStepDelay/,
    ],
    ['exactOverlap: true, pull: due', /a schedule for synchronous islands/],
    ['momentumPeriod: 4', /momentumPeriod 4 applies only to delayed-nesterov/],
    ['secureAggregation: {}, averaging: median', /averaging median compares individual updates/],
    ['secureAggregation: {}, averaging: krum', /averaging krum compares/],
    ['secureAggregation: {}, upCodec: int4', /upCodec int4 scales each island/],
    ['secureAggregation: {}, upCodec: top-1/64+int4', /upCodec top-1\/64\+int4/],
    ['secureAggregation: {}, strategy: async', /pull due merges islands one at a time/],
    ['differentialPrivacy: { epsilon: 8 }', /protects the sum but not individual updates/],
    ['strategy: streaming, secureAggregation: {}', /outer\.fragments 4 they do not: a host could single one out/],
    ['strategy: dilocox, secureAggregation: {}', /outer\.maxStaleness 1 they do not/],
    [
      'secureAggregation: {}, differentialPrivacy: { epsilon: 1, noise: 1 }',
      /noiseMultiplier 1 spends ε 4\.73 in the first merge/,
    ],
    ['secureAggregation: { minSites: 5 }', /needs 5 to 2000 islands, but there are 4/],
    ['secureAggregation: {}, siteWeights: { north: 9 }', /a factor of up to 9,/],
    [
      'secureAggregation: {}, differentialPrivacy: { epsilon: 8 }, siteWeights: { north: 2 }',
      /all islands have equal weight/,
    ],
    ['topology: butterfly, averaging: median', /averaging median compares whole updates/],
    ['topology: butterfly, strategy: sparseloco', /upCodec top-1\/64\+int4 does not send every element/],
    ['topology: butterfly, secureAggregation: {}', /islands send them to each other/],
    ['sampling: { sites: 9 }', /sampling\.sites 9 is more than the 4 islands/],
    ['sampling: { sites: 2 }, strategy: async', /rounds of the whole model, which outer\.pull due rules out/],
    ['sampling: { share: 0.5 }, strategy: decoupled', /outer\.fragments 4 rules out/],
    ['sampling: { sites: 2 }, overlapSteps: 2', /outer\.overlapSteps 2 rules out/],
    ['sampling: { sites: 2, by: weight }', /samples islands by outer\.siteWeights, which is not set/],
    [
      'sampling: { share: 0.5 }, secureAggregation: {}',
      /fraction 0\.5 lets 2 islands train per round, but .*minSites is 3/,
    ],
  ])('%s is refused', (outer, message) => {
    expect(() => checkOuter(job(outer))).toThrow(message);
  });

  it('committee all allows at most 128 islands', () => {
    const outer = 'secureAggregation: { committee: all }';
    const of = (islands: number) => job(outer, `islands: ${islands}\nstop: { steps: 2000 }`);
    expect(() => checkOuter(of(128))).not.toThrow();
    expect(() => checkOuter(of(129))).toThrow(/with committee all needs 3 to 128 islands, but there are 129/);
  });

  it('rejects fixed example-level noise under secure aggregation', () => {
    const inner = 'inner: { differentialPrivacy: { epsilon: 4, noise: 2 } }\nstop: { steps: 2000 }';
    expect(() => checkOuter(job('secureAggregation: {}', inner))).toThrow(/stops training and no longer hides/);
  });

  it('rejects muloco with another inner optimizer', () => {
    expect(() => checkOuter(job('strategy: muloco', 'inner: { optimizer: adamw }'))).toThrow(/muloco uses Muon/);
  });

  it.each(STRATEGY_NAMES)('%s is valid with its defaults', (strategy) => {
    const inner = innerFor(strategy);
    expect(() => checkOuter(job(`strategy: ${strategy}`, inner))).not.toThrow();
    expect(outerNotices(job(`strategy: ${strategy}`, inner)).filter((n) => !n.includes('not a multiple'))).toEqual([]);
  });
});

it.each(STRATEGY_NAMES.filter((name) => !['async', 'fedbuff', 'streaming', 'decoupled', 'dilocox'].includes(name)))(
  '%s works with secure aggregation',
  (strategy) => {
    const inner = innerFor(strategy);
    expect(() => checkOuter(job(`strategy: ${strategy}, secureAggregation: {}`, inner))).not.toThrow();
  },
);

describe('notices about rounding and risky settings', () => {
  it.each([
    ['innerSteps: 30', /the last round has only 20 steps/],
    ['innerSteps: 5000', /merged once, at the last step/],
    ['innerSteps: 10, fragments: 4', /fragments are due at steps 3, 5, 8, 10 of a round/],
    ['strategy: diloco', /momentum 0\.9 comes from papers that use AdamW .* overshoots with Muon/],
    ['upCodec: top-1/64+int4, momentum: 0.7', /momentum 0\.7 keeps pushing while top-1\/64\+int4 holds back/],
    ['strategy: async, downCodec: int8', /downCodec int8 encodes differences.*sent in full, in f32/],
    ['innerSteps: 10, averaging: krum', /needs more than 4 islands to tolerate 1 malicious, but there are 4/],
  ])('%s produces a notice', (outer, message) => {
    expect(outerNotices(job(outer)).join(' ')).toMatch(message);
  });

  const short = 'stop: { steps: 400 }\ninner: { optimizer: adamw }';
  it.each([
    ['diloco', 'it has 1 round, but outer.momentum 0.9 needs about 30', 'innerSteps: 10, momentum: 0.3'],
    ['dilocox', 'it has 4 rounds', 'innerSteps: 10, overlapSteps: 5, momentum: 0'],
    ['fedavgm', 'it has 20 rounds', 'innerSteps: 10, momentum: 0.3'],
    ['streaming', 'it has 4 rounds', 'innerSteps: 10, momentum: 0.3'],
    ['async', 'it has 8 rounds', 'innerSteps: 10, momentum: 0.3'],
    ['sparseloco', 'top-1/64+int4 needs 64', 'innerSteps: 10, upCodec: top-1/8+int4'],
  ])('%s in 400 steps produces a warning, whose values are valid and remove it', (strategy, why, values) => {
    const [warning] = outerNotices(job(`strategy: ${strategy}`, short));
    expect(warning).toContain(why);
    expect(warning).toContain(`Set { ${values} } in outer`);
    const changed = job(`strategy: ${strategy}, ${values}`, short);
    checkOuter(changed);
    expect(outerNotices(changed).join(' ')).not.toContain('diverge');
  });

  it.each(['muon', 'adamw'])(
    'an extreme %s learning rate is named before the run and after it diverged',
    (optimizer) => {
      const extreme = job('strategy: diloco', `stop: { steps: 100 }\ninner: { optimizer: ${optimizer}, rate: 5 }`);
      expect(outerNotices(extreme).join(' ')).toContain('may diverge with inner.learningRate 5');
      expect(divergenceRemedy(extreme)).toContain('default learning rates instead of inner.learningRate 5');
    },
  );

  it("names Muon's second learning rate, which stays in run.yaml when inner.rate is lowered", () => {
    expect(divergenceRemedy(job('', 'inner: { rate: 0.02, adamRate: 10 }'))).toMatch(
      /instead of inner\.adamLearningRate 10$/,
    );
    expect(divergenceRemedy(job('', 'inner: { rate: 0.02, adamRate: 0.3 }'))).toContain(
      'inner.adamLearningRate below 0.3',
    );
  });

  it.each([20, 100, 400, 1600, 'endless'])('the default rule is not warned about in %s steps', (steps) => {
    expect(outerNotices(job('', `stop: { steps: ${steps} }`)).join(' ')).not.toContain('diverge');
  });

  it('consistent settings produce none', () => {
    expect(outerNotices(job('innerSteps: 20, fragments: 4'))).toEqual([]);
  });
});

describe('the default', () => {
  const outer = (steps: number, inner = '{}') => job('', `stop: { steps: ${steps} }\ninner: ${inner}`).outer;

  it('merges less often in longer runs, and half as often with 4 bits as with 2', () => {
    const lengths = [100, 400, 1600, 40_000, 1_000_000];
    const inFourBits = (steps: number) => job('upCodec: int4', `stop: { steps: ${steps} }`).outer;
    expect(lengths.map((steps) => outer(steps).innerSteps)).toEqual([5, 5, 10, 50, 100]);
    expect(lengths.map((steps) => inFourBits(steps).innerSteps)).toEqual([10, 10, 20, 100, 100]);
    expect(inFourBits(400)).toMatchObject({ rate: 0.8, momentum: 0.7, downCodec: 'int4', startSteps: 0 });
    expect(outer(3).innerSteps).toBe(3);
  });

  it.each([
    ['sign', 0.9, 0.3],
    ['top-1/64+int4', 1, 0],
    ['low-rank-8+int4', 1, 0],
    ['int8', 0.8, 0.7],
  ])('uses the momentum that %s tolerates, in either direction', (codec, rate, momentum) => {
    for (const way of ['upCodec', 'downCodec'])
      expect(job(`${way}: ${codec}`).outer).toMatchObject({ rate, momentum, [way]: codec });
    expect(job(`upCodec: ${codec}, momentum: 0.1`).outer.momentum).toBe(0.1);
  });

  it('takes a larger outer step with less momentum when a run has few long rounds', () => {
    const inRoundsOf = (innerSteps: number) => job(`innerSteps: ${innerSteps}, upCodec: int4`).outer;
    expect(inRoundsOf(50)).toMatchObject({ rate: 0.8, momentum: 0.7 });
    expect(inRoundsOf(100)).toMatchObject({ rate: 0.95, momentum: 0.6 });
    expect(inRoundsOf(200)).toMatchObject({ innerSteps: 200, rate: 1, momentum: 0.5 });
    expect(inRoundsOf(1000)).toMatchObject({ rate: 0.85, momentum: 0.3 });
  });

  it('merges twice as often and with less momentum without Muon', () => {
    expect(outer(400, '{ optimizer: adamw }')).toMatchObject({ innerSteps: 5, rate: 0.9, momentum: 0.3 });
    expect(outer(1600, '{ optimizer: sgd }').innerSteps).toBe(10);
  });
});

describe('outer settings on resume', () => {
  const outer = (text: string) => job(text).outer;
  it.each([
    ['fragments: 1', 'fragments: 2', /outer\.fragments is 2, but this run was started with 1/],
    ['fragments: 2', 'fragments: 2, fragmentation: strided', /outer\.fragmentation is strided/],
    ['optimizer: delayed-nesterov', 'optimizer: adam', /outer\.optimizer is adam, .* delayed-nesterov/],
    ['optimizer: yogi', 'optimizer: delayed-nesterov', /outer\.optimizer is delayed-nesterov/],
  ])('cannot change from %s to %s', (before, now, message) => {
    expect(() => checkResumedSettings(outer(before), outer(now))).toThrow(
      expect.objectContaining({ code: 'HELIO-1001', message: expect.stringMatching(message) }),
    );
  });

  it('must keep the noise that ε was computed with', () => {
    const noisy = (noise: number, more = '') =>
      outer(`secureAggregation: {}, differentialPrivacy: { epsilon: 8, noise: ${noise} }${more}`);
    expect(() => checkResumedSettings(noisy(5), noisy(4))).toThrow(
      /differentialPrivacy\.noiseMultiplier is 4, .* started with 5/,
    );
    expect(() => checkResumedSettings(noisy(5), noisy(5, ', sampling: { sites: 3 }'))).toThrow(/sampling is new/);
    expect(() => checkResumedSettings(noisy(5), outer('secureAggregation: {}'))).toThrow(
      /differentialPrivacy is not set/,
    );
    checkResumedSettings(noisy(5), noisy(5));
  });

  it.each([
    ['innerSteps: 10, momentum: 0.9', 'innerSteps: 20, momentum: 0.5, upCodec: f32, averaging: median'],
    ['fragments: 1', 'fragments: 1, fragmentation: strided'],
    ['optimizer: nesterov', 'optimizer: adam'],
    ['optimizer: adam', 'optimizer: yogi'],
    ['optimizer: delayed-nesterov', 'optimizer: momentum'],
  ])('may change from %s to %s', (before, now) => {
    checkResumedSettings(outer(before), outer(now));
    checkResumedSettings({}, outer(now));
  });
});

it.each([
  [{ layers: 2 }, {}, 2],
  [{ layers: 8 }, {}, 4],
  [{}, { innerSteps: 3 }, 3],
])("fragments are limited by the model's layers and the inner steps: %o %o", (model, outer, fragments) => {
  const file = { data: 'x.txt', model, outer: { strategy: 'streaming', ...outer } };
  expect(resolveJob(parseRunFile(JSON.stringify(file), 'x.yaml'), 'x').outer.fragments).toBe(fragments);
});

it.each([
  ['strategy: sparseloco, secureAggregation: {}', 1],
  ['strategy: sparseloco', 0],
  ['strategy: fedavg, secureAggregation: {}', 0],
])('{ %s } has %i notices that upload compression is off', (outer, count) => {
  const notices = combinationNotices(job(outer, innerFor('sparseloco')));
  expect(notices.filter((notice) => /upload compression is off: .*4 bytes per parameter/.test(notice))).toHaveLength(
    count,
  );
});
