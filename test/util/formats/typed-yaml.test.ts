import { lstatSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { parseRunFile, readRunFile, resolveRunFile, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { changeMode, readSiteFile } from '../../../src/energy/provider/site-file.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'typed-yaml-'));
afterAll(() => rmSync(folder, { recursive: true }));

function saved(name: string, bytes: Uint8Array | string): string {
  const file = path.join(folder, name);
  writeFileSync(file, bytes);
  return file;
}

const ENCODINGS: Readonly<Record<string, (text: string) => Buffer>> = {
  'UTF-8 with a byte order mark': (text) => Buffer.from(`\ufeff${text}`),
  'UTF-16LE': (text) => Buffer.from(`\ufeff${text}`, 'utf16le'),
  'UTF-16BE': (text) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
  'UTF-16LE without a byte order mark': (text) => Buffer.from(text, 'utf16le'),
  'Windows-1252': (text) => Buffer.from(text.replaceAll('€', '\x80'), 'latin1'),
};

const TABLE = 'data: { table: a.csv, target: y }\n';
const run = (text: string) => parseRunFile(text.includes('data:') ? text : TABLE + text, 'run.yaml');
const PLACE = 'location: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: always }\n';
const site = (text: string) => parseSite(text.includes('location:') ? text : PLACE + text, 'site.yaml');

describe('encodings', () => {
  it.each(Object.entries(ENCODINGS))('reads a run file in %s', (_, encode) => {
    const file = saved('run.yaml', encode('data:\r\n  table: a.csv\r\n  target: Größe in €\r\n'));
    expect(readRunFile(file).job.data).toMatchObject({ target: ['Größe in €'] });
  });

  it('ignores the encoding of comments, but refuses a value in an unknown encoding', () => {
    const cyrillic = Buffer.from([0xcf, 0xf0, 0xe8, 0xe2, 0xe5, 0xf2]);
    const file = (before: string): string => saved('run.yaml', Buffer.concat([Buffer.from(before), cyrillic]));
    expect(readRunFile(file('data: { table: a.csv, target: é } # ')).job.data).toMatchObject({ target: ['é'] });
    expect(() => readRunFile(file('data:\n  table: a.csv\n  target: '))).toThrow(/Windows-1251/);
  });
});

describe('values as people type them', () => {
  it.each([
    ['model: { architecture: MLP }', 'model: { architecture: mlp }'],
    ['inner: { optimizer: AdamW, schedule: Inverse Time }', 'inner: { optimizer: adamw, schedule: inverse-time }'],
    ['outer: { averaging: Trimmed_Mean }', 'outer: { averaging: trimmed-mean }'],
    ['stop: { steps: Endless }', 'stop: { steps: endless }'],
    ['inner: { recompute: Yes }', 'inner: { recompute: true }'],
    ['model: { architecture: llama, tied: no }', 'model: { architecture: llama, tied: false }'],
    ['inner:\n  dropout: 0,25\n  rate: 2,5e-3', 'inner: { dropout: 0.25, rate: 0.0025 }'],
    ['inner:\n  dropout: 7%\n  rate: 1,250', 'inner: { dropout: 0.07, rate: 1.25 }'],
    ['stop:\n  steps: 2,000\n  tokens: 1.000.000', 'stop: { steps: 2000, tokens: 1000000 }'],
    ['stop:\n  steps: 2 000\n  tokens: 1_000_000', 'stop: { steps: 2000, tokens: 1000000 }'],
    ['batch: "16"', 'batch: 16'],
    ['data: { table: a.csv, target: 2024 }', 'data: { table: a.csv, target: "2024" }'],
    ['```yaml\rdata:\u00a0a.txt\rstop:\r\u00a0\u00a0steps: 5\r```\r', 'data: a.txt\nstop: { steps: 5 }'],
  ])('reads %j in a run file', (typed, clean) => expect(run(typed)).toEqual(run(clean)));

  it.each([
    ['machine:\n  trainW: 1,200\n  idleW: 40 W', 'machine: { trainW: 1200, idleW: 40 }'],
    [
      'battery:\n  capacityWh: 10,2 kWh\n  chargeW: 3kW\n  dischargeW: 3000\n  reservePercent: 30 %',
      'battery: { capacityWh: 10200, chargeW: 3000, dischargeW: 3000, reservePercent: 30 }',
    ],
    [
      'grid:\n  tariff:\n    kind: Constant\n    perKWh: 0,305\n    currency: eur',
      'grid: { tariff: { kind: constant, perKWh: 0.305 } }',
    ],
  ])('reads %j in a site file', (typed, clean) => expect(site(typed)).toEqual(site(clean)));

  it.each([
    ['stop:\n  steps: 2.000', /run.yaml:3:10: stop.steps is 2.000: .*thousands separator.*Write 2000, or 2 /s],
    ['batch: 1.024', /thousands separator.*Write 1024\./s],
    ['model: { architecture: mlp, hidden: [1,024] }', /model.hidden has 1,024: .*comma.*write 1024\./s],
    ['model: { architecture: mlp, hidden: [1,536] }', /write 1536\./],
    ['model: { architecture: mlp, hidden: [16,384, 512] }', /write 16384\./],
    ['inner: { betas: [0,9, 0,95] }', /inner.betas has 0,9: .*write 0\.9\./s],
    ['stop: { steps: 2,000 }', /stop.steps is 2,000: inside braces a comma/],
    ['stop:\n  loss: 1,500', /Write 1500 or 1\.5\./],
    ['inner:\n  dropout: 1,5', /inner.dropout is "1,5": too big/],
    ['batch: 50%', /batch is "50%"/],
    ['data: "C:\\Users\\me\\a.txt"', /single quotes/],
    [`model: { base: b, config: { a: ${'['.repeat(5_000)}${']'.repeat(5_000)} } }`, /more than 100 levels/],
    ['model: { base: b, config: &self { a: *self } }', /more than 100 levels/],
  ])('refuses run file %#, and names the cause', (typed, message) => expect(() => run(typed)).toThrow(message));

  it.each([
    ['location: {latitudeDeg: 48,5, longitudeDeg: 8}', /location.latitudeDeg is 48,5: .*comma.*Write 48\.5\./s],
    ['grid: { importLimitW: 110.000 }', /thousands separator/],
    ['meters: [{ template: mqtt, scale: 0,1 }]', /meters.0.scale is 0,1/],
    ['solar: { arrays: [{ peakW: 800, tiltDeg: 0, azimuthDeg: 0, horizonDeg: [5,5, 10] }] }', /write 5\.5\./],
  ])('refuses %j in a site file', (typed, message) => expect(() => site(typed)).toThrow(message));

  it('keeps the meaning of valid files that look similar', () => {
    for (const hidden of [
      [64, 128],
      [128, 128],
      [256, 128, 64],
      [8, 128],
      [64, 512],
      [4, 2],
    ])
      expect(run(`model: { architecture: mlp, hidden: [${hidden}] }`).model.hidden).toEqual(hidden);
    expect(run('inner: { betas: [0.9,0.95], rate: 1.000 }').inner).toMatchObject({ betas: [0.9, 0.95], rate: 1 });
    expect(run('stop: { loss: 1.500 }').stop.loss).toBe(1.5);
    expect(run('data: { table: "1,5", target: no }').data).toMatchObject({ table: ['1,5'], target: ['no'] });
    expect(run('sample:\n  prompt: "a:\u00a0b"').sample.prompt).toBe('a:\u00a0b');
    const { location, grid } = site(
      'location: { latitudeDeg: 48.100, longitudeDeg: 8.250 }\npolicy: { mode: off }\ngrid: { tariff: { kind: constant, perKWh: 1.250 } }',
    );
    expect([location, grid.tariff]).toMatchObject([{ latitudeDeg: 48.1, longitudeDeg: 8.25 }, { perKWh: 1.25 }]);
  });

  it('reads the run.yaml that a run wrote as the same job', () => {
    const text = `${TABLE}model: { architecture: mlp, hidden: [1, 536] }\nstop: { minutes: 1.125, loss: 2.5 }`;
    const job = resolveRunFile(text, 'run.yaml', folder);
    expect(resolveRunFile(writeRunFile(job), 'run.yaml', folder)).toEqual(job);
  });
});

describe('changing the mode of a site file', () => {
  const START =
    '# Größe in €\r\nlocation:\r\n  latitudeDeg: 48,5\r\n  longitudeDeg: 8\r\nsolar: {arrays: [{peakW: 8 kW, tiltDeg: 0, azimuthDeg: 0}]}\r\n';
  const EDITS = [
    ['policy:\r\n  mode: Sun # été\r\n', 'policy:\r\n  mode: off # été\r\n'],
    ['policy:\r\n    idleOnly: yes', 'policy:\r\n    idleOnly: yes\r\n    mode: off\r\n'],
    ['policy:\r\n  idleOnly: yes # a\r\nname: b\r\n', 'policy:\r\n  idleOnly: yes # a\r\n  mode: off\r\nname: b\r\n'],
    ['', 'policy: { mode: off }\r\n'],
  ] as const;

  it.each(Object.entries(ENCODINGS))('keeps every other byte in %s', (_, encode) => {
    for (const [before, after] of EDITS) {
      const file = saved('site.yaml', encode(START + before));
      expect(changeMode(file, 'off')).toBe(true);
      expect(readFileSync(file)).toEqual(encode(START + after));
      expect(readSiteFile(file)).toMatchObject({ location: { latitudeDeg: 48.5 }, policy: { mode: 'off' } });
    }
  });

  it.skipIf(process.platform === 'win32')('writes through a symbolic link', () => {
    const [file, link] = [saved('target.yaml', PLACE), path.join(folder, 'link.yaml')];
    symlinkSync(file, link);
    changeMode(link, 'off');
    expect([lstatSync(link).isSymbolicLink(), readSiteFile(file).policy.mode]).toEqual([true, 'off']);
  });
});
