import type { Outcome } from '../src/meters/core/reading.ts';
import { openMeter } from '../src/meters/meter.ts';
import { readTemplate } from '../src/meters/template/load.ts';
import type { Settings } from '../src/meters/template/settings.ts';

export interface Discovered {
  /** The current value of each discovered quantity, or the error. */
  readonly outcomes: readonly Outcome[];
  /** Gaps in Home Assistant's Energy settings, and how to fill them. */
  readonly notes: readonly string[];
}

/**
 * Discovers a home's sensors from Home Assistant's Energy settings (`energy/get_prefs`). The matching site file entry
 * is `{ template: home-assistant, ...settings }`.
 *
 * @param settings host, port, scheme and token for the `home-assistant` template
 * @throws HelioError HELIO-6103 for a missing setting; connection errors are returned as outcomes
 */
export async function discoverHomeAssistant(settings: Settings): Promise<Discovered> {
  const meter = await openMeter(readTemplate('home-assistant'), settings);
  try {
    const outcomes = await meter.read();
    return { outcomes, notes: meter.notes };
  } finally {
    await meter.close();
  }
}
