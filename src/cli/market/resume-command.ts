import type { Conditions } from '../../market/agents/tenant/requirements.ts';
import { shellCommand } from '../../util/platform/shell.ts';
import { runArgument } from '../../util/run-argument.ts';
import type { MarketOptions } from './open.ts';

type OrderOptions = Conditions & MarketOptions & { readonly budget?: string };

/**
 * The command that resumes a run on the market. A run does not store the options of its order, so the command repeats
 * them. Without them, it would rent machines that the tenant has excluded.
 */
export function marketResumeCommand(folder: string, options: OrderOptions): string {
  const values = {
    budget: options.budget,
    market: options.market,
    'max-carbon': options.maxCarbon,
    'max-price': options.maxPrice,
    prefer: options.prefer,
    'min-speed': options.minSpeed,
    'min-uplink': options.minUplink === undefined ? undefined : `${options.minUplink}Mbit/s`,
    'min-reliability': options.minReliability,
    gpu: options.gpu,
    'min-gpu-memory': options.minGpuMemory,
    region: options.region,
    attribute: Object.entries(options.attribute ?? {}).map((pair) => pair.join('=')),
    'signed-by': options.signedBy,
    hours: options.hours,
    sdl: options.sdl,
  };
  const words = Object.entries(values).flatMap(([name, value]) =>
    [value ?? []].flat().flatMap((each) => [`--${name}`, String(each)]),
  );
  return `heliotrope train --resume ${runArgument(folder)} --on market ${shellCommand(words)}`;
}
