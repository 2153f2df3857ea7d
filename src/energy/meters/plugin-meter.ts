/** Adapts a meter from a plug-in (`util/plugins.ts`), applying the same range checks as for templates. */
import { HelioError } from '../../util/errors.ts';
import { unusableResponse, within } from './core/fault.ts';
import { type Outcome, QUANTITIES, QUANTITY_UNITS, type Quantity } from './core/reading.ts';
import { bounded, type TemplateMeter } from './meter.ts';
import type { Settings } from './template/settings.ts';

/** A meter that a plug-in implements. */
export interface CustomMeter {
  /** The quantities that `read` returns, such as `grid-power` or `battery-charge`. */
  readonly quantities: readonly Quantity[];
  /**
   * Returns the current values in W, Wh, % or °C. Grid import and battery discharge are positive. Omit a value that is
   * unknown. A call that takes more than 10 seconds counts as failed.
   */
  read(): Partial<Record<Quantity, number>> | Promise<Partial<Record<Quantity, number>>>;
  /** Releases the connection to the device. */
  close?(): void | Promise<void>;
}

/** Creates a meter from the settings that the site file lists next to `template`. */
export type MeterFactory = (settings: Settings) => CustomMeter | Promise<CustomMeter>;

const TIMEOUT_MS = 10_000;
const STALE_AFTER_MS = 60_000;

/** @throws HelioError HELIO-6103 if the factory fails or declares invalid quantities */
export async function openPluginMeter(name: string, create: MeterFactory, settings: Settings): Promise<TemplateMeter> {
  const timeout = (): HelioError =>
    new HelioError('HELIO-6105', `${name} did not respond within ${TIMEOUT_MS / 1_000} s.`, 'Check the device.');
  const call = async <T>(action: () => T | Promise<T>): Promise<T> =>
    within(Promise.resolve(action()), TIMEOUT_MS, timeout);
  const meter = await call(() => create(settings)).catch((cause: unknown) => {
    throw new HelioError('HELIO-6103', `The meter ${name} could not be opened: ${cause}.`, 'Check its settings.', {
      cause,
    });
  });
  const quantities: readonly Quantity[] = Array.isArray(meter?.quantities) ? meter.quantities : [];
  if (quantities.length === 0 || !quantities.every((quantity) => QUANTITIES.includes(quantity)))
    throw new HelioError(
      'HELIO-6103',
      `The meter ${name} declares the quantities ${JSON.stringify(meter?.quantities)}.`,
      `List one or more of ${QUANTITIES.join(', ')}.`,
    );
  const failed = (quantity: Quantity, error: unknown): Outcome => ({
    ok: false,
    quantity,
    problem:
      error instanceof HelioError
        ? error
        : unusableResponse(name, `read failed: ${error}`, 'Check the device and its plug-in.'),
  });
  const outcomeOf = (quantity: Quantity, value: unknown): Outcome => {
    try {
      if (typeof value !== 'number')
        throw unusableResponse(name, `${quantity} is ${JSON.stringify(value)}`, 'Return a number.');
      const origin = { quality: 'measured', method: name } as const;
      const unit = QUANTITY_UNITS[quantity];
      return {
        ok: true,
        quantity,
        reading: { quantity, value: bounded(quantity, value, name), unit, atMs: Date.now(), origin },
      };
    } catch (error) {
      return failed(quantity, error);
    }
  };
  return {
    name,
    quantities,
    notes: [],
    staleAfterMs: STALE_AFTER_MS,
    read: () =>
      call(() => meter.read()).then(
        (values) => quantities.map((quantity) => outcomeOf(quantity, values?.[quantity])),
        (error: unknown) => quantities.map((quantity) => failed(quantity, error)),
      ),
    close: () => call(() => meter.close?.()),
  };
}
