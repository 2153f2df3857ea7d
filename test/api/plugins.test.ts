import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { parseRunFile } from '../../src/coordinator/config/run-file.ts';
import { openNamedMeter } from '../../src/energy/meters/index.ts';
import { nesterov } from '../../src/exchange/outer/optimizers/momentum.ts';
import {
  freshFragment,
  keepsSecond,
  OUTER_OPTIMIZERS,
  outerStepAlong,
} from '../../src/exchange/outer/outer-optimizer.ts';
import { addPluginRules } from '../../src/exchange/outer/plugin-rules.ts';
import { loadPlugins } from '../../src/util/plugins.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-plugins-'));
afterAll(() => rmSync(folder, { recursive: true }));
afterEach(() => vi.unstubAllEnvs());

let count = 0;
function plugin(source: string): string {
  const file = path.join(folder, `plugin-${count++}.mjs`);
  writeFileSync(file, source);
  return file;
}
const naming = (averaging: string): string => JSON.stringify({ data: 'a.txt', outer: { averaging } });

describe('loadPlugins', () => {
  it.each([
    ['throw new Error("broken")', 'could not be loaded: Error: broken'],
    ['export const averaging = {}', 'exports nothing'],
    ['export default { codecs: {} }', 'unknown key codecs'],
    ['export default { averaging() {} }', 'invalid averaging.'],
    ['export default { averaging: { "a b"() {} } }', 'invalid name "a b"'],
    [
      'export default { optimizers: { mine() {} } }',
      'invalid optimizers.mine. It must be an object with a step method',
    ],
  ])('rejects `%s`', async (source, message) => {
    await expect(loadPlugins(plugin(source))).rejects.toThrow(message);
  });

  it('rejects a name that two plug-ins define', async () => {
    const files = [1, 2].map(() => plugin('export default { averaging: { mine() {} } }'));
    await expect(loadPlugins(files.join(path.delimiter))).rejects.toThrow('repeats averaging.mine');
  });
});

describe('an averaging rule of a plug-in', () => {
  it('is accepted in a run file only after it is loaded', async () => {
    expect(() => parseRunFile(naming('own'), 'run.yaml')).toThrow(/outer\.averaging.*HELIOTROPE_PLUGINS/s);
    addPluginRules(await loadPlugins(plugin('export default { averaging: { own() {} } }')));
    expect(parseRunFile(naming('own'), 'run.yaml').outer.averaging).toBe('own');
  });

  it('cannot replace a built-in rule', async () => {
    const tables = await loadPlugins(plugin('export default { averaging: { mean() {} } }'));
    expect(() => addPluginRules(tables)).toThrow('redefines outer.averaging mean');
  });

  it('cannot be named by its path in a run file', () => {
    const file = plugin('export default { averaging: { other() {} } }');
    expect(() => parseRunFile(naming(file), 'run.yaml')).toThrow('outer.averaging');
    expect(() => parseRunFile(JSON.stringify({ data: 'a.txt', plugins: [file] }), 'run.yaml')).toThrow('plugins');
  });
});

describe('an outer optimizer of a plug-in', () => {
  const RATES = { rate: 0.5, momentum: 0, momentumPeriod: 1, secondMomentum: 0.9, adaptivity: 2 };

  it('may define initialSecondMoment and effectiveStepSize', async () => {
    const [initial, stepSize] = ['initialSecondMoment', 'effectiveStepSize'];
    const methods = `step() {}, scale: 4, ${initial}: () => 3, ${stepSize}({ rate }) { return this.scale * rate; }`;
    addPluginRules(await loadPlugins(plugin(`export default { optimizers: { ${initial}: { ${methods} } } }`)));
    const step = { ...RATES, optimizer: initial };
    expect(keepsSecond(initial)).toBe(true);
    expect([...freshFragment(new Float32Array(2), step).second]).toEqual([3, 3]);
    expect(outerStepAlong(step, 0)).toBe(2);
  });

  it('may override a method of a built-in optimizer', () => {
    const method = 'effectiveStepSize';
    OUTER_OPTIMIZERS.add(method, { ...nesterov, [method]: () => 7 });
    expect(outerStepAlong({ ...RATES, optimizer: method }, 0)).toBe(7);
  });
});

describe('a meter of a plug-in', () => {
  const open = (body: string, name = 'mine') => {
    vi.stubEnv('HELIOTROPE_PLUGINS', plugin(`export default { meters: { ${name}: (settings) => (${body}) } }`));
    return openNamedMeter(name, { watts: 700 });
  };

  it('receives its settings, and reports missing and impossible values as problems', async () => {
    const meter = await open(`{
      quantities: ['pv-power', 'grid-power', 'battery-charge'],
      read: () => ({ 'pv-power': settings.watts, 'battery-charge': 250 }),
    }`);
    expect(await meter.read()).toMatchObject([
      { ok: true, reading: { quantity: 'pv-power', value: 700, unit: 'W' } },
      { ok: false, quantity: 'grid-power', problem: { code: 'HELIO-6102' } },
      { ok: false, quantity: 'battery-charge', problem: { code: 'HELIO-6102' } },
    ]);
  });

  it('reports an exception as a problem', async () => {
    const meter = await open(`{ quantities: ['pv-power'], read() { throw new Error('unplugged'); } }`);
    expect(await meter.read()).toMatchObject([{ ok: false, problem: { what: expect.stringContaining('unplugged') } }]);
  });

  it('must declare known quantities and have a unique name', async () => {
    await expect(open(`{ quantities: ['solar'] }`)).rejects.toThrow('declares the quantities ["solar"]');
    await expect(open('{}', 'machine')).rejects.toThrow('redefines the meter machine');
  });
});
