import { HelioError } from '../../../util/errors.ts';
import { MissingValue, unusableResponse } from '../core/fault.ts';
import { decodeRegisters, REGISTER_TYPES, type RegisterType } from '../template/registers.ts';

/** Possible base addresses of a SunSpec map (SunSpec Device Information Model Specification 1.1, §6.1). */
const BASES = [40_000, 50_000, 0] as const;
/** The ASCII text `SunS`, which marks the start of a SunSpec register map. */
const MARKER = [0x5375, 0x6e53] as const;
const END = 0xffff;
const MAX_MODELS = 100;
const HEADER = 2;
/** Registers per request: slightly below the Modbus limit, which some devices get wrong. */
const CHUNK = 120;

export interface SunSpecModelLocation {
  readonly id: number;
  /** Address of the model id, which is followed by the length and the points. */
  readonly address: number;
  /** Number of registers, including id and length. */
  readonly size: number;
}

/** @throws HelioError */
export type ReadHolding = (address: number, count: number) => Promise<readonly number[]>;

/** Walks the chain of models (id, length, points). Throws HELIO-6102 without a SunSpec map or an end marker. */
export async function findModels(device: string, read: ReadHolding): Promise<readonly SunSpecModelLocation[]> {
  const base = await findBase(device, read);
  const models: SunSpecModelLocation[] = [];
  let address = base + MARKER.length;
  while (models.length < MAX_MODELS && address + HEADER <= 0x1_0000) {
    // Some devices end the list of SunSpec models without the end marker.
    const [id, length] = (await read(address, HEADER).catch((error: unknown) => {
      if (error instanceof MissingValue && models.length > 0) return [END, 0];
      throw error;
    })) as [number, number];
    if (id === END) return models;
    models.push({ id, address, size: HEADER + length });
    address += HEADER + length;
  }
  throw unusableResponse(device, `its SunSpec model chain has no end marker after ${models.length} models`);
}

async function findBase(device: string, read: ReadHolding): Promise<number> {
  for (const base of BASES) {
    try {
      const [first, second] = await read(base, MARKER.length);
      if (first === MARKER[0] && second === MARKER[1]) return base;
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-6102') throw error;
    }
  }
  throw unusableResponse(
    device,
    `there is no SunSpec map at ${BASES.join(', ')}`,
    'Enable SunSpec (not only Modbus) in the device settings, and check the unit id.',
  );
}

/** Reads all registers of a model, including id and length. */
export async function readModel(
  { address, size }: SunSpecModelLocation,
  read: ReadHolding,
): Promise<readonly number[]> {
  const words: number[] = [];
  while (words.length < size) words.push(...(await read(address + words.length, Math.min(CHUNK, size - words.length))));
  return words;
}

export interface SunSpecPoint {
  readonly offset: number;
  readonly type: RegisterType;
  readonly scaleFactor?: number | undefined;
}

/**
 * The value of a point: raw × 10^scale factor.
 *
 * @returns null if the device does not implement the point
 * @throws HelioError HELIO-6102 if the model is too short or the scale factor is invalid
 */
export function pointOf(
  device: string,
  { id }: SunSpecModelLocation,
  words: readonly number[],
  { offset, type, scaleFactor }: SunSpecPoint,
): number | null {
  const size = REGISTER_TYPES[type].words;
  if (Math.max(offset + size, (scaleFactor ?? 0) + 1) > words.length)
    throw unusableResponse(device, `its SunSpec model ${id} has ${words.length} registers, and none at ${offset}`);
  const raw = decodeRegisters(words.slice(offset, offset + size), type, { noneBits: true });
  if (raw === null || scaleFactor === undefined) return raw;
  const power = decodeRegisters([words[scaleFactor]!], 'int16', { noneBits: true });
  if (power === null || Math.abs(power) > 10)
    throw unusableResponse(device, `the scale factor of its SunSpec model ${id} is ${power ?? 'not implemented'}`);
  // Dividing by 10ⁿ is exact where multiplying by 10⁻ⁿ is not: 501 × 0.1 is 50.1, 1234 × 0.01 is not 12.34.
  return power < 0 ? raw / 10 ** -power : raw * 10 ** power;
}

/** Model 160 (multiple MPPT) has a fixed block, then one module for each DC input. Sizes in registers. */
export const MPPT_MODEL = 160;
const MPPT_FIXED = 10;
const MODULE_SIZE = 20;
const LABEL = { from: 1, to: 9 } as const;

export interface MpptModule {
  /** Offset of the module within the model. */
  readonly offset: number;
  /** `battery`: a battery port whose direction the model does not report. */
  readonly role: 'pv' | 'charge' | 'discharge' | 'battery';
}

/**
 * The kind of device on each DC input. SunSpec has no field for it: Fronius labels the battery's two directions
 * "StCha" and "StDisCha". Of four modules without such labels on an inverter with a battery, the last two are these
 * directions, as in evcc's template sunspec-hybrid.
 *
 * @param words all registers of model 160
 */
export function mpptModules(words: readonly number[], hasBattery: boolean): readonly MpptModule[] {
  const modules = Array.from({ length: Math.floor((words.length - MPPT_FIXED) / MODULE_SIZE) }, (_, i): MpptModule => {
    const offset = MPPT_FIXED + i * MODULE_SIZE;
    const bytes = words.slice(offset + LABEL.from, offset + LABEL.to).flatMap((word) => [word >> 8, word & 0xff]);
    return { offset, role: roleOf(String.fromCharCode(...bytes)) };
  });
  if (!hasBattery || modules.length !== 4 || modules.some(({ role }) => role !== 'pv')) return modules;
  const roles = ['pv', 'pv', 'charge', 'discharge'] as const;
  return modules.map(({ offset }, i) => ({ offset, role: roles[i]! }));
}

function roleOf(label: string): MpptModule['role'] {
  if (/discha/i.test(label)) return 'discharge';
  if (/stcha|charg/i.test(label)) return 'charge';
  return /bat|storage/i.test(label) ? 'battery' : 'pv';
}
