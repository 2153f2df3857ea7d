/** Reads an offer's emissions in two ways: the rate that the scheduler minimizes, and the rate that figures report. Pure. */

import { LIFECYCLE_G_PER_KWH } from '../../energy/accounting/intensity.ts';
import { DAY_HOURS, type GridSignal, HOUR_S } from '../../energy/queue/outlook.ts';
import type { Offer } from '../../market/core/model/state.ts';
import type { OfferEmissions, SignalKind } from '../../market/core/model/terms.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../util/carbon.ts';

type Offered = Pick<Offer, 'terms' | 'updatedS'>;

/** Providers renew their offers at least every 15 minutes. An older rate is replaced by the offer's forecast. */
const FRESH_S = 1_200;

export function kindOf({ terms: { emissions } }: Pick<Offer, 'terms'>): SignalKind {
  if (emissions === undefined) return 'none';
  if (emissions.signal === 'marginal') return 'marginal';
  if (emissions.basis !== undefined) return emissions.basis === 'marginal' ? 'average' : emissions.basis;
  // An earlier version sends its assumed constant as an average.
  return emissions.gPerKWh.some((rate) => rate !== null && rate !== emissions.nowGPerKWh) ? 'average' : 'none';
}

const hourOf = ({ fromS }: OfferEmissions, atS: number): number => Math.max(0, Math.floor((atS - fromS) / HOUR_S));

/**
 * The rate to schedule by. A price scales the assumed intensity. Without a marginal signal, all solar power is
 * preferred, not only the curtailed part. Only a marginal rate is therefore also a figure to report.
 */
export function signalOf(offer: Offered, nowS: number): GridSignal & { readonly kind: SignalKind } {
  const { emissions } = offer.terms;
  const kind = kindOf(offer);
  // An earlier version's `gPerKWh` counts exportable solar power as clean, so it is not used.
  if (emissions === undefined) return { kind, nowGPerKWh: WORLD_AVERAGE_G_PER_KWH };
  const { gPerKWh, relativePrice = [], solarShare = [], curtailedShare } = emissions;
  const past = hourOf(emissions, nowS);
  const rates = kind === 'price' ? relativePrice.map((each) => each && each * emissions.nowGPerKWh) : gPerKWh;
  const forecastGPerKWh = rates.slice(past);
  const isLive = kind !== 'price' && nowS - offer.updatedS <= FRESH_S;
  const free =
    kind === 'marginal' || solarShare.length === 0
      ? curtailedShare
      : solarShare.map((share, hour) => Math.max(share, curtailedShare[hour] ?? 0));
  return {
    kind,
    nowGPerKWh: (isLive ? null : forecastGPerKWh[0]) ?? emissions.nowGPerKWh,
    forecastGPerKWh,
    curtailedShare: free.slice(past),
  };
}

/** Beyond the end of an hourly series, its last day repeats. */
function valueIn(hourly: readonly (number | null)[], hour: number): number | undefined {
  for (let at = hour; at >= 0; at -= DAY_HOURS) if ((hourly[at] ?? null) !== null) return hourly[at]!;
  return undefined;
}

/** The location-based intensity of a machine's power, g/kWh, as its energy log will count it. */
export function locationBasedRate({ terms }: Pick<Offer, 'terms'>, atS: number): number {
  const { emissions, windows } = terms;
  const stated = (windows.find(({ fromS, untilS }) => fromS < atS + HOUR_S && atS < untilS) ?? terms).gPerKWh;
  if (emissions === undefined) return stated;
  if (emissions.solarShare === undefined && kindOf({ terms }) !== 'average') return stated;
  const hour = hourOf(emissions, atS);
  const grid =
    emissions.signal === 'marginal'
      ? WORLD_AVERAGE_G_PER_KWH
      : (valueIn(emissions.gPerKWh, hour) ?? emissions.nowGPerKWh);
  const solar = valueIn(emissions.solarShare ?? [], hour) ?? 0;
  return solar * LIFECYCLE_G_PER_KWH['solar-rooftop'] + (1 - solar) * grid;
}

export type WaitingBasis = SignalKind | 'solar';

/** The signal that a job can wait for on these machines. `marginal` needs that signal on all of them. */
export function waitingBasisOf(offers: readonly Pick<Offer, 'terms'>[]): WaitingBasis {
  const kinds = offers.map(kindOf);
  if (kinds.length > 0 && kinds.every((kind) => kind === 'marginal')) return 'marginal';
  if (kinds.includes('marginal') || kinds.includes('average')) return 'average';
  if (kinds.includes('price')) return 'price';
  const hasSun = ({ terms: { emissions } }: Pick<Offer, 'terms'>): boolean =>
    [...(emissions?.solarShare ?? []), ...(emissions?.curtailedShare ?? [])].some((share) => share > 0);
  return offers.some(hasSun) ? 'solar' : 'none';
}
