import { MissingValue, unusableResponse } from '../core/fault.ts';
import { numberOf } from '../template/evaluate.ts';
import type { TermOf } from '../template/schema.ts';
import {
  findModels,
  MPPT_MODEL,
  type MpptModule,
  mpptModules,
  pointOf,
  type ReadHolding,
  readModel,
  type SunSpecModelLocation,
} from './sunspec.ts';

type Term = Extract<TermOf<'modbus'>, { sunspec: unknown }>;

/** Model 124 (storage) is also present without a battery; WChaMax and ChaState are then 0 or not implemented. */
const STORAGE = { model: 124, offsets: [2, 8] } as const;
const BATTERY_MODELS: readonly number[] = [713, 802];

/** Evaluates SunSpec terms on one device. Each model is read at most once per poll. */
export class SunSpecDevice {
  readonly #name: string;
  readonly #read: ReadHolding;
  #models: readonly SunSpecModelLocation[] | undefined;
  readonly #blocks = new Map<number, Promise<readonly number[]>>();
  #notes: readonly string[] = [];

  constructor(name: string, read: ReadHolding) {
    this.#name = name;
    this.#read = read;
  }

  get notes(): readonly string[] {
    return this.#notes;
  }

  beginPoll(): void {
    this.#blocks.clear();
  }

  /** After a connection failure the models are discovered again: a firmware update may have moved them. */
  forgetModels(): void {
    this.#models = undefined;
  }

  /** @throws HelioError */
  async value(term: Term): Promise<number | null> {
    const model = await this.#find(term.sunspec);
    if (model === undefined)
      throw new MissingValue(
        this.#name,
        `it has no SunSpec model ${term.sunspec.join(' or ')}; it has ${this.#models!.map(({ id }) => id).join(', ') || 'none'}`,
        'Use the SunSpec template for this device type: inverter, battery or meter.',
      );
    if (term.unlessHybrid === true && (await this.#hybridModules()).length > 0) return null;
    const words = await this.#words(model);
    const point = (base: number): number | null =>
      pointOf(this.#name, model, words, { ...term, offset: base + term.offset });
    if (term.modules === undefined) return numberOf(point(0), term, this.#name, `a point of model ${model.id}`);
    const values = (await this.#hybridModules())
      .filter(({ role }) => role === term.modules)
      .flatMap(({ offset }) => point(offset) ?? []);
    return values.length === 0 ? null : values.reduce((sum, value) => sum + value, 0);
  }

  /** The DC inputs of an inverter with a battery; empty for any other device. */
  async #hybridModules(): Promise<readonly MpptModule[]> {
    const hasBattery = await this.#hasBattery();
    const model = await this.#find([MPPT_MODEL]);
    if (model === undefined) {
      if (hasBattery)
        this.#notes = [
          'This device has a battery and no SunSpec model 160, so PV cannot be told from battery power. Read it through evcc or Home Assistant.',
        ];
      return [];
    }
    const modules = mpptModules(await this.#words(model), hasBattery);
    return hasBattery || modules.some(({ role }) => role !== 'pv') ? modules : [];
  }

  async #hasBattery(): Promise<boolean> {
    if ((await this.#find(BATTERY_MODELS)) !== undefined) return true;
    const storage = await this.#find([STORAGE.model]);
    if (storage === undefined) return false;
    const words = await this.#words(storage);
    return STORAGE.offsets.some((offset) => (pointOf(this.#name, storage, words, { offset, type: 'uint16' }) ?? 0) > 0);
  }

  async #find(ids: readonly number[]): Promise<SunSpecModelLocation | undefined> {
    this.#models ??= await findModels(this.#name, this.#read);
    return this.#models.find(({ id }) => ids.includes(id));
  }

  async #words(model: SunSpecModelLocation): Promise<readonly number[]> {
    const block = this.#blocks.get(model.address) ?? readModel(model, this.#read);
    this.#blocks.set(model.address, block);
    const words = await block;
    if (words[0] === model.id) return words;
    this.forgetModels();
    this.#blocks.clear();
    throw unusableResponse(
      this.#name,
      `its SunSpec models have changed: found ${words[0]} at the address of ${model.id}`,
    );
  }
}
