/** Arguments and answers as people type them: each is either understood or refused with a message. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { amount } from '../../src/cli/common/arguments.ts';
import { longitudeWarning, parsePlace } from '../../src/cli/provide/location.ts';
import { evccAt } from '../../src/cli/provide/meter-options.ts';
import { parseEnergy, parseFacing, parseHours, parsePower, parseWatts } from '../../src/cli/provide/quantities.ts';
import { askAll } from '../../src/cli/provide/questions.ts';
import { runCommand } from '../../src/cli/run-command.ts';

const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-typed-'));
vi.stubEnv('HELIOTROPE_HOME', scratch);
afterEach(() => vi.restoreAllMocks());
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

async function run(...args: string[]): Promise<{ readonly status: number; readonly output: string }> {
  let output = '';
  for (const stream of [process.stdout, process.stderr])
    vi.spyOn(stream, 'write').mockImplementation((text) => {
      output += String(text);
      return true;
    });
  const status = await runCommand(['node', 'heliotrope', '--runs', scratch, ...args]);
  return { status, output };
}

describe('answers to provide', () => {
  it('reads a separator as thousands in W and Wh, and as a decimal point in kW and kWh', () => {
    expect(['8,000 W', '8.000Wp', '8,125 kW', '8,000'].map((text) => parsePower('', text))).toEqual([
      8000, 8000, 8125, 8000,
    ]);
    expect([parseEnergy('', '10,000 Wh'), parseWatts('', '1,200W'), parseWatts('', '12,5 W')]).toEqual([
      10_000, 1200, 12.5,
    ]);
  });

  it('refuses a battery reserve that is a fraction', async () => {
    const withReserve = (reserve: string) => askAll({ town: '1, 2', pvPeak: '8', battery: '10', reserve }, undefined);
    await expect(withReserve('0.2')).rejects.toMatchObject({ remedy: expect.stringContaining('Write 20,') });
    expect((await withReserve('0.5%')).reservePercent).toBe(0.5);
  });

  it('reads compass points and 12-hour times', () => {
    expect(parseFacing('', 'south west, SSE, N and e')).toEqual([225, 157.5, 0, 90]);
    expect(parseHours('', '10pm to 6:30 AM, 12am–12pm')).toEqual([
      { from: '22:00', to: '06:30' },
      { from: '00:00', to: '12:00' },
    ]);
    for (const text of ['1-5pm', '13pm-2am', '1-2-3', '22-24:30']) expect(() => parseHours('', text)).toThrow(text);
  });

  it('finds towns by the name of their state or country, and reads hemispheres', () => {
    const place = (text: string) => parsePlace('--town', text, 'UTC');
    expect(['Portland, Maine', 'London, England', 'Berlin Germany'].map((text) => place(text).label)).toEqual([
      'Portland, ME, US',
      'London, GB',
      'Berlin, DE',
    ]);
    expect(place('33.9° S, 70.7° W')).toEqual({ latitudeDeg: -33.9, longitudeDeg: -70.7 });
    expect(() => place('Paris, TX')).toThrow('but Paris, FR is');
    expect(() => place('10115')).toThrow('not in the list of towns');
  });

  it('warns of a longitude that lacks its minus sign', () => {
    expect(longitudeWarning(74, 'America/New_York')).toContain(
      'longitude 74 is far from the time zone America/New_York',
    );
    // Kashgar on Beijing time, Samoa across the date line, and a server.
    expect([longitudeWarning(76, 'Asia/Shanghai'), longitudeWarning(-172, 'Pacific/Apia')]).toEqual([
      undefined,
      undefined,
    ]);
    expect(longitudeWarning(-122, 'UTC')).toBeUndefined();
  });

  it('takes the address of evcc as the browser shows it', () => {
    expect(evccAt('http://evcc.local:7071/#/config')).toEqual({ host: 'evcc.local', port: 7071 });
    expect(() => evccAt('https://evcc.local')).toThrow('HTTPS');
  });

  it('does not print a token that is given in place of its file', async () => {
    const token = 'eyJhbGci.eyJpc3Mi.c2lnbg';
    const { output } = await run('provide', '--force', '--home-assistant', '127.0.0.1:1', '--token-file', token);
    expect(output).toContain('the token itself');
    expect(output).not.toContain(token);
  });
});

describe('other commands', () => {
  it.each([
    ['ledger top-up KEY 20', 'must have the form funds:KEY'],
    ['ledger resolve payment maybe', 'must be paid or unpaid'],
    [`ledger top-up funds:${'a'.repeat(43)} 0`, 'Use an amount above 0'],
    ['meters check shelly-plug --host 127.0.0.1:1 --set quantity=pv', 'compute-power, pv-power'],
    ['meters check enphase-envoy --host 127.0.0.1:1 --set token=“abc”', 'Copy it again, without quotes'],
    [
      'meters check enphase-envoy --host 127.0.0.1:1 --set token=@~/no-such-token',
      path.join(homedir(), 'no-such-token'),
    ],
    ['meters check evcc --host 127.0.0.1:1 --port 2', 'Give the port only once'],
  ])('explains `%s`', async (line, message) => {
    expect(await run(...line.split(' '))).toEqual({ status: 2, output: expect.stringContaining(message) });
  });

  it('takes the port of a meter from its host', async () => {
    const { output } = await run('meters', 'check', 'evcc', '--host', '127.0.0.1:1');
    expect(output).toContain('evcc at 127.0.0.1:1 cannot be reached');
  });

  it('reports that a folder has no run secrets', async () => {
    writeFileSync(path.join(scratch, 'run.yaml'), 'name: project\n');
    expect(await run('runs', 'secrets', scratch)).toEqual({ status: 2, output: expect.stringContaining('no secrets') });
  });

  it('reads model sizes in either case', () => {
    expect(['7b', '350m', '2K'].map(amount)).toEqual([7e9, 350e6, 2000]);
  });
});
