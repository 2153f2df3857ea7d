import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { lineChart } from '../../bench/pretraining/line-chart.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { jobSchema } from '../../src/exchange/protocol/run-file/run-file.ts';
import { COMMANDS, withShippedPaths } from '../../src/util/command-prefix.ts';
import { ERROR_CODES } from '../../src/util/errors.ts';
import { bytes, compact, duration, gramsCO2e, percent, watthours } from '../../src/util/format.ts';
import { editDistance } from '../../src/util/formats/yaml-document.ts';

describe('run file', () => {
  it('needs only one line and has defaults for everything else', () => {
    const job = resolveJob(parseRunFile('data: texts/*.txt', 'my.yaml'), 'my');
    expect(job).toMatchObject({
      name: 'my',
      islands: 4,
      inner: { optimizer: 'muon', rate: 0.03, adamRate: 0.025, muonMomentum: 0.7 },
      outer: { strategy: 'auto', quorum: 'all' },
    });
    expect(job.data).toEqual({ paths: ['texts/*.txt'], heldOut: 0.1, packing: true, private: false });
  });

  it.each([
    [100, 0.03],
    [1600, 0.015],
    [1_000_000, 0.004],
  ])('lowers the learning rate for longer runs: %s steps at %s', (steps, rate) => {
    const { inner } = resolveJob(parseRunFile(`data: a\nstop: { steps: ${steps} }`, 'f'), 'f');
    expect(inner.rate).toBe(rate);
    const inFourBits = resolveJob(
      parseRunFile(`data: a\nouter: { upCodec: int4 }\nstop: { steps: ${steps} }`, 'f'),
      'f',
    );
    expect(inFourBits.inner.adamRate).toBeCloseTo(0.8 * rate, 12);
  });

  it('raises the learning rate for data-parallel training', () => {
    const file = 'data: a\nstop: { steps: 1600 }\nouter: { strategy: data-parallel }';
    expect(resolveJob(parseRunFile(file, 'f'), 'f').inner.rate).toBe(0.03);
  });

  it.each([
    [6, 3],
    [40, 20],
    [400, 20],
  ])('limits warm-up to half of a short run: %s steps, %s of warm-up', (steps, warmUpSteps) => {
    const { inner } = resolveJob(
      parseRunFile(`data: a\nouter: { strategy: muloco }\nstop: { steps: ${steps} }`, 'f'),
      'f',
    );
    expect(inner.warmUpSteps).toBe(warmUpSteps);
  });

  it.each([
    ['muon', '', 0.002],
    ['adamw', '', 0.0005],
    ['muon', ', lora: { rank: 4 }', 0.005],
    ['adamw', ', lora: { rank: 4 }', 0.002],
  ])('uses a low learning rate for fine-tuning: %s%s', (optimizer, lora, rate) => {
    const file = `data: a\nmodel: { base: b${lora} }\ninner: { optimizer: ${optimizer} }`;
    expect(resolveJob(parseRunFile(file, 'f'), 'f').inner.rate).toBe(rate);
    expect(resolveJob(parseRunFile(file.replace(' }\ninner: {', ' }\ninner: { rate: 0.5,'), 'f'), 'f').inner.rate).toBe(
      0.5,
    );
  });

  it('fine-tunes with AdamW, at a lower learning rate for wider models', () => {
    const innerOf = (model: string, width?: number) =>
      resolveJob(parseRunFile(`data: a\nmodel: { base: b${model} }`, 'f'), 'f', { baseWidth: width }).inner;
    expect(innerOf('')).toMatchObject({ optimizer: 'adamw', rate: 0.0005 });
    expect(innerOf('', 576)).toMatchObject({ optimizer: 'adamw', rate: 0.00011 });
    expect(innerOf('', 4096)).toMatchObject({ optimizer: 'adamw', rate: 0.00002 });
    expect(innerOf(', lora: { rank: 4 }', 4096)).toMatchObject({ optimizer: 'adamw', rate: 0.0002 });
  });

  it('lets the file override the strategy defaults', () => {
    const job = resolveJob(parseRunFile('data: a\nouter: { strategy: fedavg, innerSteps: 7 }', 'f'), 'f');
    expect(job.outer).toMatchObject({ rate: 1, momentum: 0, innerSteps: 7 });
  });

  it('survives a JSON round trip after resolution', () => {
    const job = resolveJob(
      parseRunFile('data: { paths: [a, b], heldOut: 0.2 }\ntokenizer: { path: t.json }', 'f'),
      'f',
    );
    expect(jobSchema.parse(JSON.parse(JSON.stringify(job)))).toEqual(job);
  });

  it.each(['minimal', 'quickstart', 'quickstart-alone', 'quickstart-synchronous'])('example %s is valid', (name) => {
    const file = path.resolve(import.meta.dirname, `../../examples/${name}.yaml`);
    expect(resolveJob(parseRunFile(readFileSync(file, 'utf8'), file), name).name).toBe(name);
  });

  it('computes the edit distance between two words', () => {
    expect([editDistance('inerSteps', 'innerSteps'), editDistance('', 'abc'), editDistance('same', 'same')]).toEqual([
      1, 3, 0,
    ]);
  });
});

describe('the CLI', () => {
  const program = buildProgram(() => {});

  it('has help with an example for every command, and --json', () => {
    for (const command of program.commands.filter((each) => each.name() !== 'run' && each.name() !== 'rules')) {
      let help = '';
      command.configureOutput({ writeOut: (text) => (help += text) }).outputHelp();
      expect([command.name(), help]).toEqual([
        command.name(),
        expect.stringMatching(/--json[\s\S]*Examples:\n {2}heliotrope /),
      ]);
    }
  });

  it('has exactly the commands listed in COMMANDS', () => {
    const names = program.commands.map((command) => command.name());
    expect(names.toSorted()).toEqual([...COMMANDS].toSorted());
  });
});

describe('errors', () => {
  it('are all listed in docs/reference/errors.md with their exit codes', () => {
    const page = readFileSync(path.resolve(import.meta.dirname, '../../docs/reference/errors.md'), 'utf8');
    const documented = [...page.matchAll(/^- (HELIO-\d+) \((\d)\): \w/gm)].map(([, code, status]) => [
      code,
      Number(status),
    ]);
    expect(documented).toEqual(Object.entries(ERROR_CODES));
  });
});

describe('formatted numbers', () => {
  it('are short and carry units', () => {
    expect([bytes(999), bytes(1000), bytes(123_456_789), bytes(999_600)]).toEqual([
      '999 B',
      '1.00 kB',
      '123 MB',
      '1.00 MB',
    ]);
    expect([0, 0.089, 0.42, 0.997, 1].map(percent)).toEqual(['0 %', '8.9 %', '42 %', '99.7 %', '100 %']);
    expect([watthours(9.5e-11), gramsCO2e(-3e-11)]).toEqual(['0 Wh', '0 gCO2e']);
    expect(duration(365 * 86_400)).toBe('365 days');
    expect([duration(3.21), duration(75), duration(150), duration(7_300)]).toEqual([
      '3.2 s',
      '75 s',
      '2 min 30 s',
      '2 h 02 min',
    ]);
    expect([compact(1_139_072), compact(999), percent(0.5), percent(0.999)]).toEqual([
      '1.14 M',
      '999',
      '50 %',
      '99.9 %',
    ]);
  });
});

describe('chart', () => {
  it('draws every series inside the frame, and escapes names', () => {
    const svg = lineChart(
      [
        {
          name: 'a<b',
          color: '#000',
          points: [
            [0, 5],
            [10, 1],
            [20, 3],
          ],
          dots: true,
        },
      ],
      { title: 't', xLabel: 'x', yLabel: 'y', width: 400, height: 200 },
    );
    expect(svg).toContain('a&lt;b');
    const numbers = [...svg.matchAll(/<circle cx="([\d.]+)" cy="([\d.]+)"/g)].map(([, x, y]) => [Number(x), Number(y)]);
    expect(numbers).toHaveLength(3);
    for (const [x, y] of numbers) {
      expect(x).toBeGreaterThanOrEqual(58);
      expect(x).toBeLessThanOrEqual(384);
      expect(y).toBeGreaterThanOrEqual(34);
      expect(y).toBeLessThanOrEqual(156);
    }
  });
});

it.each([
  [0, '0 Wh', '0 gCO2e'],
  [0.51234, '0.512 Wh', '0.512 gCO2e'],
  [999.4, '999 Wh', '999 gCO2e'],
  [999.6, '1 kWh', '1 kgCO2e'],
  [126_730, '127 kWh', '127 kgCO2e'],
  [-3_510, '-3.51 kWh', '-3.51 kgCO2e'],
  [4e9, '4 GWh', '4000 tCO2e'],
])('energy and emissions are formatted with a suitable unit: %s', (value, wh, g) => {
  expect([watthours(value), gramsCO2e(value)]).toEqual([wh, g]);
});

it('an installed copy names its manual by absolute path', () => {
  const text = withShippedPaths('See docs/guides/rl.md#rewards, not my/docs/guides/rl.md.', false);
  expect(text).toBe(`See ${path.resolve('docs/guides/rl.md')}#rewards, not my/docs/guides/rl.md.`);
});
