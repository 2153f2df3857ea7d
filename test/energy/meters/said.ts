import type { Outcome, Quantity } from '../../../src/energy/meters/core/reading.ts';
import { openMeter } from '../../../src/energy/meters/meter.ts';
import { readTemplate } from '../../../src/energy/meters/template/load.ts';
import type { Settings } from '../../../src/energy/meters/template/settings.ts';

/** Maps each quantity to its value, or to the error code and the start of the message. */
export type Said = Partial<Record<Quantity, number | string>>;

export const said = (outcomes: readonly Outcome[]): Said =>
  Object.fromEntries(
    outcomes.map((o) => [
      o.quantity,
      o.ok ? Number(o.reading.value.toFixed(6)) : o.absent === true ? 'absent' : `${o.problem.code} ${o.problem.what}`,
    ]),
  );

/** One poll of a shipped template. */
export async function read(template: string, settings: Settings): Promise<Said> {
  const meter = await openMeter(readTemplate(template), settings);
  try {
    return said(await meter.read());
  } finally {
    await meter.close();
  }
}
