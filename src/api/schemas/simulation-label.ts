import { z } from 'zod';
import { integer } from '../../util/format.ts';

/** The label that every summary, page and download of a simulated run carries. This module is pure. */

export const simulationSchema = z.object({
  /** `homes`: real training in simulated homes (`train --homes`). `world`: a run of `heliotrope simulate`. */
  kind: z.enum(['homes', 'world']),
  /** A short form for lists and table cells. */
  label: z.string(),
  /** States which figures are simulated. */
  note: z.string(),
});
export type Simulation = z.output<typeof simulationSchema>;

/** @param speed the homes' clock speed relative to real time; unknown for a run imported from an archive */
export const simulatedHomes = (speed?: number): Simulation => ({
  kind: 'homes',
  label: 'simulated homes',
  note: `The training is real. The homes' kWh and emissions are those of simulated machines${
    speed === 1 ? '' : ` in accelerated time${speed === undefined ? '' : ` (${integer(speed)} × real time)`}`
  }, not measurements.`,
});

export const SIMULATED_WORLD: Simulation = {
  kind: 'world',
  label: 'simulated run',
  note: 'Times, traffic, kWh and emissions are those of simulated machines in accelerated time, not measurements.',
};

export const simulationNotice = ({ label, note }: Simulation): string =>
  `${label[0]!.toUpperCase()}${label.slice(1)}: ${note[0]!.toLowerCase()}${note.slice(1)}`;

/**
 * The label for a `summary.json`, including those written before the `simulation` field existed. Stored text is never
 * used, because a summary may come from an untrusted archive.
 */
export function simulationIn(summary: {
  readonly simulated?: unknown;
  readonly homes?: unknown;
  readonly simulation?: { readonly kind?: unknown } | null;
}): Simulation | undefined {
  if (summary.simulated !== undefined || summary.simulation?.kind === 'world') return SIMULATED_WORLD;
  return summary.homes !== undefined || summary.simulation?.kind === 'homes' ? simulatedHomes() : undefined;
}
