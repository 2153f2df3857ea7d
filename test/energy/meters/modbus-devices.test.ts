import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { describe, expect, it } from 'vitest';
import { openMeter } from '../../../src/energy/meters/meter.ts';
import { readTemplate } from '../../../src/energy/meters/template/load.ts';
import { modbusDevice, registers, sunspec, wordsOf } from '../../services/modbus-device.ts';
import { type Said, said } from './said.ts';

/** Register maps served by modbus-serial. test/real/modbus.test.ts checks SunSpec offsets against pysunspec2. */

function meterOf(name: string, port: number) {
  const template = readTemplate(name);
  const unpaced = template.source === 'modbus' ? { ...template, connectDelayS: 0, requestDelayS: 0 } : template;
  return openMeter(unpaced, { host: '127.0.0.1', port, unit: 1 });
}

async function read(name: string, words: Map<number, number>): Promise<Said & { readonly notes?: string }> {
  const device = await modbusDevice(words, 1);
  const meter = await meterOf(name, device.port);
  try {
    return { ...said(await meter.read()), ...(meter.notes.length === 0 ? {} : { notes: meter.notes.join() }) };
  } finally {
    await meter.close();
    await device.stop();
  }
}

const NO_BATTERY = { 'battery-power': 'absent', 'battery-charge': 'absent' };

describe('SunSpec (github.com/sunspec/models)', () => {
  const textWords = (bytes: Buffer) => Array.from({ length: bytes.length / 2 }, (_, i) => bytes.readUInt16BE(2 * i));
  const float = (value: number) => {
    const bytes = Buffer.alloc(4);
    bytes.writeFloatBE(value);
    return textWords(bytes);
  };
  const inverter = (acW: number) => ({ id: 103, size: 52, points: { 14: wordsOf(acW, 1) } });
  const storage = { id: 124, size: 26, points: { 2: [5_000], 8: [47] } };
  const mppt = (...modules: readonly (readonly [string, number])[]) => ({
    id: 160,
    size: 10 + 20 * modules.length,
    points: Object.fromEntries(
      modules.flatMap(([label, dcW], i) => [
        [11 + 20 * i, textWords(Buffer.from(label.padEnd(16, '\0')))],
        [21 + 20 * i, [dcW]],
      ]),
    ),
  });

  it('reads the float models', async () => {
    const words = sunspec([
      { id: 113, size: 62, points: { 22: float(3_456.5), 32: float(80_000) } },
      { id: 213, size: 126, points: { 28: float(-1_234.5), 60: float(7_000), 68: float(9_000) } },
    ]);
    expect(await read('sunspec-inverter', words)).toEqual({ 'pv-power': 3_456.5, 'pv-energy': 80_000 });
    expect(await read('sunspec-meter', words)).toEqual({
      'grid-power': -1_234.5,
      'export-energy': 7_000,
      'import-energy': 9_000,
    });
  });

  it.each([
    [
      'labelled modules',
      mppt(['MPPT 1', 300], ['MPPT 2', 100], ['MPPT 3', 100], ['StCha 4', 0], ['StDisCha 5', 1_500]),
    ],
    ['four modules without labels', mppt(['', 300], ['', 200], ['', 0], ['', 1_500])],
  ])('separates PV from the battery of a hybrid inverter with %s', async (_, modules) => {
    const words = sunspec([inverter(1_950), modules, storage]);
    expect((await read('sunspec-inverter', words))['pv-power']).toBe(500);
    expect(await read('sunspec-battery', words)).toEqual({ 'battery-charge': 47, 'battery-power': 1_500 });
  });

  it('does not take the discharge at night for PV', async () => {
    const words = sunspec([inverter(800), mppt(['MPPT 1', 0xffff], ['StCha 2', 0], ['StDisCha 3', 830]), storage]);
    expect((await read('sunspec-inverter', words))['pv-power']).toBe(0);
  });

  it('reads the AC power of an inverter whose storage model is empty', async () => {
    const empty = { ...storage, points: { 2: [0xffff], 8: [0xffff] } };
    const words = sunspec([inverter(3_880), mppt(['', 1_000], ['', 1_000], ['', 1_000], ['', 1_000]), empty]);
    expect((await read('sunspec-inverter', words))['pv-power']).toBe(3_880);
    expect(await read('sunspec-battery', words)).toEqual(NO_BATTERY);
  });

  it('warns about a hybrid inverter without model 160', async () => {
    expect((await read('sunspec-inverter', sunspec([inverter(800), storage]))).notes).toMatch(/no SunSpec model 160/);
  });

  it('reads a map without the end marker', async () => {
    const words = sunspec([inverter(800)]);
    words.delete(40_054);
    expect((await read('sunspec-inverter', words))['pv-power']).toBe(800);
  });

  it('reads inverter and meter over one connection, which stays open for the last user', async () => {
    const device = await modbusDevice(sunspec([inverter(800), { id: 203, size: 107, points: { 18: [70] } }]), 1);
    let connections = 0;
    const proxy = createServer((socket) => {
      connections++;
      socket.pipe(connect(device.port, '127.0.0.1')).pipe(socket);
    }).listen(0, '127.0.0.1');
    await once(proxy, 'listening');
    const { port } = proxy.address() as AddressInfo;
    const [pv, grid] = [await meterOf('sunspec-inverter', port), await meterOf('sunspec-meter', port)];
    try {
      expect(said((await Promise.all([pv.read(), grid.read()])).flat())).toMatchObject({
        'pv-power': 800,
        'grid-power': 70,
      });
      await pv.close();
      expect([said(await grid.read())['grid-power'], connections]).toEqual([70, 1]);
    } finally {
      await grid.close();
      await new Promise((resolve) => proxy.close(resolve));
      await device.stop();
    }
  });
});

describe('SMA hybrid (evcc template sma-hybrid)', () => {
  const [signedNaN, unsignedNaN] = [wordsOf(-(2 ** 31), 2), wordsOf(-1, 2)];
  const strings = { 30773: wordsOf(1_000, 2), 30961: wordsOf(1_000, 2), 30967: wordsOf(1_000, 2) };
  const bare = {
    ...strings,
    30865: signedNaN,
    30867: signedNaN,
    31393: unsignedNaN,
    31395: unsignedNaN,
    30845: unsignedNaN,
  };

  it('adds three strings, and works without battery and meter', async () => {
    expect(await read('sma-hybrid', registers(bare))).toEqual({
      'pv-power': 3_000,
      'grid-power': 'absent',
      ...NO_BATTERY,
    });
  });

  it('keeps the other strings when the first has no value', async () => {
    expect((await read('sma-hybrid', registers({ ...bare, 30773: signedNaN })))['pv-power']).toBe(2_000);
  });

  it('does not read another device as 0 W', async () => {
    expect((await read('sma-hybrid', registers({ 1: [1] })))['pv-power']).toMatch(/no register 30773/);
  });

  it('computes battery power from current and voltage, and reads 0 W in standby', async () => {
    const standby = { ...bare, 30845: wordsOf(5, 2) };
    expect((await read('sma-hybrid', registers(standby)))['battery-power']).toBe(0);
    const charging = { ...standby, 30843: wordsOf(-2_500, 2), 30851: wordsOf(40_000, 2) };
    expect((await read('sma-hybrid', registers(charging)))['battery-power']).toBe(-1_000);
  });
});

describe('Huawei SUN2000 (huawei-solar registers.py)', () => {
  const inverter = {
    32064: wordsOf(5_200, 2),
    32080: wordsOf(3_100, 2),
    32106: wordsOf(119_000, 2),
    32108: wordsOf(123_456, 2),
  };
  const meter = { 37100: [1], 37113: wordsOf(2_400, 2) };
  const battery = { 37760: [635], 37762: [2], 37765: wordsOf(2_000, 2) };
  const huawei = (more: Record<number, readonly number[]>) =>
    read('huawei-sun2000', registers({ ...inverter, ...more }));
  const pv = { 'pv-power': 5_200, 'pv-energy': 1_234_560 };

  it('reads export and charging as negative, summed over both battery units', async () => {
    const firstUnit = { 37000: [2], 37001: wordsOf(900, 2), 37004: [700] };
    expect(await huawei({ ...meter, ...battery, ...firstUnit })).toEqual({
      ...pv,
      'grid-power': -2_400,
      'battery-power': -2_000,
      'battery-charge': 63.5,
    });
    expect(await huawei(firstUnit)).toMatchObject({ 'battery-power': -900, 'battery-charge': 70 });
  });

  it.each([
    ['offline', { 37100: [0], 37113: [0, 0], 37760: [0], 37762: [0], 37765: [0, 0] }],
    ['refused', {}],
  ])('has no meter and no battery when their registers are %s', async (_, more) => {
    expect(await huawei(more)).toEqual({ ...pv, 'grid-power': 'absent', ...NO_BATTERY });
  });

  it('still reads the power of an inverter that does not count DC energy', async () => {
    const values = await read('huawei-sun2000', registers({ 32064: inverter[32064], 32106: inverter[32106] }));
    expect(values).toMatchObject({ 'pv-power': 5_200, 'pv-energy': 'absent' });
  });

  it('does not take the invalid marker for a power, and names an unknown state', async () => {
    const values = await huawei({ ...battery, 37000: [2], 37001: [0, 0], 32064: wordsOf(0x7fff_ffff, 2), 37762: [9] });
    expect(values['pv-power']).toMatch(/reports no pv-power/);
    expect(values['battery-power']).toMatch(/register 37762 is "9", which is not one of 1, 2, 3, 4, 0/);
  });
});

describe('Sungrow (evcc templates, pysungrow)', () => {
  const swapped = (value: number) => wordsOf(value, 2).toReversed();

  it('reads a string inverter with and without a meter', async () => {
    const inverter = { 5030: swapped(70_000), 5003: swapped(3_675) };
    const pv = { 'pv-power': 70_000, 'pv-energy': 3_675_000 };
    const metered = registers({ ...inverter, 5082: swapped(-1_590), 5098: swapped(12) });
    expect(await read('sungrow-inverter', metered)).toEqual({ ...pv, 'grid-power': -1_590 });
    for (const unsupported of [0, -1]) {
      const words = registers({ ...inverter, 5082: swapped(unsupported), 5098: swapped(unsupported) });
      expect(await read('sungrow-inverter', words)).toEqual({ ...pv, 'grid-power': 'absent' });
    }
  });

  const hybrid = (state: number, deciAmps: number, powerW: number, more = {}) =>
    read(
      'sungrow-hybrid',
      registers({
        5016: swapped(4_000),
        13000: [state],
        13002: swapped(1_231),
        13009: swapped(2_000),
        13020: wordsOf(deciAmps, 1),
        13021: wordsOf(powerW, 1),
        13022: [555],
        13036: swapped(80),
        13040: swapped(90),
        ...more,
      }),
    );

  it.each([
    ['charging, by the state bit of old firmware', 0b011, 40, 1_500, -1_500],
    ['charging, by a negative current', 0, -40, 1_500, -1_500],
    ['charging, signed by new firmware', 0b011, -40, -1_500, -1_500],
    ['discharging', 0b100, 40, 1_500, 1_500],
  ])('reads a hybrid inverter while %s', async (_, state, deciAmps, powerW, expectedW) => {
    expect(await hybrid(state, deciAmps, powerW)).toEqual({
      'pv-power': 4_000,
      'grid-power': -2_000,
      'battery-power': expectedW,
      'battery-charge': 55.5,
      'pv-energy': 123_100,
    });
  });

  it('reads a hybrid inverter without battery and meter', async () => {
    const bare = { 13009: swapped(0x7fff_ffff), 13022: [0], 13040: swapped(0) };
    expect(await hybrid(1, 0, 0, bare)).toMatchObject({ 'pv-power': 4_000, 'grid-power': 'absent', ...NO_BATTERY });
  });
});
