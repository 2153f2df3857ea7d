import { HelioError } from '../../util/errors.ts';
import type { Origin } from '../figure.ts';
import { unusableResponse } from './core/fault.ts';
import { converted, type Meter, type Outcome, QUANTITY_UNITS, type Quantity, type Reading } from './core/reading.ts';
import { type AnyTerm, type Evaluated, evaluate, termsOf } from './template/evaluate.ts';
import type { MeterTemplate, TemplateOf, TermOf, ValueOf } from './template/schema.ts';
import { type FilledTemplate, fillTemplate, type Settings } from './template/settings.ts';
import type { TermReader, Transport } from './transport/transport.ts';

/** A meter defined by a template. It connects on the first read. */
export interface TemplateMeter extends Meter {
  /** Warnings about unusable parts of the device, with remedies. Complete after the first read. */
  readonly notes: readonly string[];
}

/**
 * Opens a meter from a template.
 *
 * @param settings values for the template's settings, such as host and password
 * @param clock Unix time, ms
 * @throws HelioError HELIO-6103 for invalid settings
 */
export async function openMeter(
  template: MeterTemplate,
  settings: Settings,
  clock: () => number = Date.now,
): Promise<TemplateMeter> {
  const filled = fillTemplate(template, settings);
  const common = { filled, clock };
  // Import each transport (HTTP, Modbus, MQTT, …) only when a meter needs it.
  switch (filled.template.source) {
    case 'http':
      return listed(filled.template, (await import('./transport/http.ts')).openHttp(filled.template), common);
    case 'modbus':
      return listed(filled.template, (await import('./transport/modbus.ts')).openModbus(filled.template), common);
    case 'mqtt':
      return listed(filled.template, (await import('./transport/mqtt.ts')).openMqtt(filled.template, clock), common);
    case 'nut':
      return listed(filled.template, (await import('./transport/nut.ts')).openNut(filled.template), common);
    case 'home-assistant':
      return homeAssistant(filled.template, common);
  }
}

interface Common {
  readonly filled: FilledTemplate;
  readonly clock: () => number;
}

function listed<T extends AnyTerm>(
  { values }: { readonly values: readonly unknown[] },
  transport: Transport<T>,
  common: Common,
): TemplateMeter {
  // The schema guarantees that a filled-in template has valid quantities.
  const known = values as readonly ValueOf<T>[];
  return meterOf(
    common,
    () => known,
    () => transport.notes ?? [],
    () => transport.poll(),
    () => transport.close(),
  );
}

/** Quantities assumed until Home Assistant's Energy settings have been read. */
const EXPECTED: readonly Quantity[] = ['grid-power', 'pv-power', 'battery-power', 'battery-charge'];

async function homeAssistant(template: TemplateOf<'home-assistant'>, common: Common): Promise<TemplateMeter> {
  const { openHomeAssistant } = await import('./transport/home-assistant.ts');
  const transport = openHomeAssistant(template);
  let values = template.values === 'energy-dashboard' ? undefined : (template.values as readonly Value[]);
  let notes: readonly string[] = [];
  const follow = (): void => transport.follow((values ?? []).flatMap(({ from }) => termsOf(from).map((t) => t.entity)));
  type Value = ValueOf<TermOf<'home-assistant'>>;
  follow();
  return meterOf(
    common,
    () => values,
    () => notes,
    async () => {
      if (values === undefined) {
        ({ values, notes } = await transport.dashboard());
        follow();
      }
      return transport.poll();
    },
    () => transport.close(),
  );
}

function meterOf<T extends AnyTerm>(
  { filled: { template, signOf, isSeparate, warnings = [] }, clock }: Common,
  values: () => readonly ValueOf<T>[] | undefined,
  notes: () => readonly string[],
  poll: () => Promise<TermReader<T>>,
  close: () => Promise<void>,
): TemplateMeter {
  const { name } = template;
  return {
    name,
    staleAfterMs: template.staleAfterS * 1_000,
    isAggregator: template.aggregator ?? template.values === 'energy-dashboard',
    isSeparate,
    get notes() {
      return [...warnings, ...notes()];
    },
    get quantities() {
      return values()?.map(({ quantity }) => quantity) ?? EXPECTED;
    },
    async read() {
      let read: TermReader<T>;
      try {
        read = await poll();
      } catch (error) {
        return this.quantities.map((quantity) => ({ ok: false, quantity, problem: explained(name, error) }));
      }
      const outcomes: Outcome[] = [];
      // Read sequentially: most devices handle one request at a time.
      for (const value of values()!) {
        const { quantity } = value;
        try {
          let ageMs = 0;
          const aged = (ms: number): void => {
            ageMs = Math.max(ageMs, ms);
          };
          const { unit } = value;
          const evaluated = await evaluate(
            value.from,
            (term, isCondition = false) =>
              read(term, isCondition ? { quantity, isCondition } : { quantity, unit, aged }),
            name,
          );
          if (evaluated.value === null && value.optional === true && value.none === undefined) {
            outcomes.push({ ok: false, quantity, absent: true, problem: notInstalled(name, quantity) });
            continue;
          }
          const reading = readingOf(value, evaluated, signOf(quantity), name, clock() - ageMs);
          outcomes.push({ ok: true, quantity, reading, ageMs });
        } catch (error) {
          outcomes.push({ ok: false, quantity, problem: explained(name, error) });
          if (error instanceof HelioError && CONNECTION_ERRORS.has(error.code))
            return [...outcomes, ...rest(values()!, outcomes)];
        }
      }
      return outcomes;
    },
    close,
  };
}

const notInstalled = (name: string, quantity: Quantity): HelioError =>
  unusableResponse(
    name,
    `the device reports no ${quantity}`,
    'If the home has this part, check its connection to the device.',
  );

/** Connection errors, after which further reads in this poll would only time out. */
const CONNECTION_ERRORS: ReadonlySet<string> = new Set(['HELIO-6101', 'HELIO-6104', 'HELIO-6105']);

function rest(values: readonly { readonly quantity: Quantity }[], outcomes: readonly Outcome[]): readonly Outcome[] {
  const last = outcomes.at(-1)!;
  return values
    .slice(outcomes.length)
    .map(({ quantity }) => ({ ok: false, quantity, problem: (last as Extract<Outcome, { ok: false }>).problem }));
}

const explained = (name: string, error: unknown): HelioError =>
  error instanceof HelioError
    ? error
    : unusableResponse(name, `reading it failed: ${String(error).slice(0, 300)}`, 'Report this with the template.');

/** Negative power up to this is the standby consumption of an inverter or plug, and counts as 0. */
const STANDBY_W = 50;
/** Larger values indicate a wrong unit. */
const MAX_W = 1e6;

function readingOf<T>(
  value: ValueOf<T>,
  { value: raw, modelled }: Evaluated,
  ownerSign: 1 | -1,
  name: string,
  atMs: number,
): Reading {
  const { quantity, unit, scale = 1, sign, none, absolute, quality } = value;
  if (raw === null && none === undefined)
    throw unusableResponse(name, `the device reports no ${quantity}`, 'It may be asleep, or lack this component.');
  // Adding 0 turns -0 into 0.
  const signed = raw === null ? none! : raw * scale * sign * ownerSign + 0;
  const scaled = absolute === true && quantity === 'pv-power' ? Math.abs(signed) : signed;
  const number = raw === null || unit === undefined ? scaled : converted(scaled, unit);
  const origin: Origin =
    raw === null
      ? { quality: 'assumed', method: `${name} reports no value, which counts as ${none}` }
      : { quality: modelled ? 'modelled' : quality, method: name };
  return { quantity, value: bounded(quantity, number, name), unit: QUANTITY_UNITS[quantity], atMs, origin };
}

/** @throws HelioError HELIO-6102 for an implausible value */
export function bounded(quantity: Quantity, value: number, name: string): number {
  const impossible = (why: string): HelioError =>
    unusableResponse(name, `${quantity} is ${value}, ${why}`, 'Check path, unit, scale and sign in its template.');
  if (!Number.isFinite(value)) throw impossible('which is not a number');
  switch (QUANTITY_UNITS[quantity]) {
    case 'W':
      if (Math.abs(value) > MAX_W) throw impossible(`which exceeds the plausible maximum of ${MAX_W} W`);
      if (quantity === 'grid-power' || quantity === 'battery-power' || value >= 0) return value;
      if (value < -STANDBY_W)
        throw unusableResponse(
          name,
          `${quantity} is ${value}, but it is never negative`,
          `If the meter is installed in reverse, set sign.${quantity}=-1. If that is already set, remove it.`,
        );
      return 0;
    case '%':
      if (value < 0 || value > 101) throw impossible('but a state of charge is from 0 to 100 %');
      return Math.min(100, value);
    case 'Wh':
      if (value < 0) throw impossible('but a counter is never negative');
      return value;
    case 'C':
      if (value < -60 || value > 200) throw impossible('which is not a plausible temperature');
      return value;
    case 'on/off':
      return value === 0 ? 0 : 1;
  }
}
