import type { HelioError } from '../../util/errors.ts';
import { worstQuality } from '../figure.ts';
import type { Doubt } from './anomalies.ts';
import { QUANTITY_UNITS, type Quantity, type Reading } from './core/reading.ts';

export interface QuantityState {
  readonly meter: string;
  /** Position of the meter in the set: two meters may have the same name. */
  readonly index?: number;
  readonly isAggregator?: boolean | undefined;
  readonly isSeparate?: boolean | undefined;
  readonly quantity: Quantity;
  /**
   * `never`: no reading yet. `stale`: too old. `doubted`: the last reading is implausible. `absent`: the component is
   * not installed. A component that once had a value is never absent: a battery that drops off its bus may still
   * discharge.
   */
  readonly state: 'fresh' | 'stale' | 'never' | 'doubted' | 'absent';
  /** The last accepted reading, regardless of age. */
  readonly reading?: Reading;
  readonly ageMs?: number;
  /** Consecutive polls without a value. */
  readonly failures: number;
  readonly problem?: HelioError;
  readonly doubt?: Doubt;
}

/** Solar-only training modes pause while any of these quantities has a meter but no current value. */
export const NEEDED_QUANTITIES: readonly Quantity[] = ['grid-power', 'pv-power', 'battery-power', 'battery-charge'];

/** Quantities that are summed across meters, because each inverter or battery reports only its own part. */
const ADDED: ReadonlySet<Quantity> = new Set<Quantity>(['pv-power', 'battery-power', 'pv-energy']);

/**
 * The meters that count for a quantity. An aggregator (evcc, Home Assistant) already includes the devices that it
 * reads, so beside one only meters with `separate: true` are added. Without one, all but `separate: false` are.
 */
export function countedParts(states: readonly QuantityState[], quantity: Quantity): readonly QuantityState[] {
  const parts = states.filter((each) => each.quantity === quantity && each.state !== 'absent');
  if (!ADDED.has(quantity)) return parts;
  const total = parts.find(({ isAggregator, isSeparate }) => isAggregator === true && isSeparate === undefined);
  const counted = parts.filter((part) => part === total || (part.isSeparate ?? total === undefined));
  return counted.length > 0 ? counted : parts.slice(0, 1);
}

/** The unresponsive meters that leave the quantity unknown: any part of a sum, or all of several redundant meters. */
export function silentParts(states: readonly QuantityState[], quantity: Quantity): readonly QuantityState[] {
  const parts = countedParts(states, quantity);
  const silent = parts.filter(({ state }) => state !== 'fresh');
  return ADDED.has(quantity) || silent.length === parts.length ? silent : [];
}

/**
 * Powers of inverters and batteries are summed. For several batteries the lowest state of charge is used, so that none
 * is drained below the reserve. For other quantities the first meter with a fresh value is used.
 *
 * @returns undefined if the value is unknown
 */
export function combined(states: readonly QuantityState[], quantity: Quantity): Reading | undefined {
  if (silentParts(states, quantity).length > 0) return undefined;
  const parts = countedParts(states, quantity).flatMap(({ state, reading }) => (state === 'fresh' ? [reading!] : []));
  if (quantity === 'battery-charge') return parts.toSorted((a, b) => a.value - b.value)[0];
  if (parts.length <= 1 || !ADDED.has(quantity)) return parts[0];
  return {
    quantity,
    value: parts.reduce((sum, { value }) => sum + value, 0),
    unit: QUANTITY_UNITS[quantity],
    atMs: Math.min(...parts.map(({ atMs }) => atMs)),
    origin: {
      quality: worstQuality(parts.map(({ origin }) => origin.quality)),
      method: parts.map(({ origin }) => origin.method).join(' + '),
    },
  };
}

/** Tolerance for two meters of the same PV system, which differ by inverter losses and sampling time. */
const SAME_PLANT = { minW: 200, tolerance: 0.05 } as const;

/** Names the meters that are left out of a sum, or may be counted twice, unless the owner has set `separate`. */
export function overlapNotes(states: readonly QuantityState[]): readonly string[] {
  return (['pv-power', 'battery-power'] as const).flatMap((quantity) => {
    const counted = countedParts(states, quantity);
    const undecided = states.filter(
      (each) => each.quantity === quantity && each.reading !== undefined && each.isSeparate === undefined,
    );
    const total = counted.find(({ isAggregator }) => isAggregator === true);
    if (total !== undefined)
      return undecided
        .filter((each) => !counted.includes(each))
        .map(
          ({ meter }) =>
            `${total.meter} and ${meter} both report ${quantity}; only the total of ${total.meter} is used. If that total lacks this device, set separate: true on ${meter}.`,
        );
    return undecided.flatMap((first, i) =>
      undecided
        .slice(i + 1)
        .filter((second) => areAlike(first.reading!.value, second.reading!.value))
        .map(
          ({ meter }) =>
            `${first.meter} and ${meter} report almost the same ${quantity}, and both are added. Set separate: false on ${meter} if they measure the same device, otherwise separate: true.`,
        ),
    );
  });
}

const areAlike = (aW: number, bW: number): boolean =>
  Math.abs(aW) > SAME_PLANT.minW && Math.abs(aW - bW) <= SAME_PLANT.tolerance * Math.abs(aW);
