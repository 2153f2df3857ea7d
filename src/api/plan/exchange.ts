import { encodedBytes } from '../../exchange/outer/codecs/numbers.ts';
import type { Topology } from '../../exchange/outer/settings.ts';
import { MAX_CHUNKS, sumCodecOf } from '../../exchange/protocol/butterfly.ts';
import type { NumberCodecName } from '../../exchange/protocol/codec-names.ts';

export interface Exchange {
  /**
   * `alone`: one island, no communication. `rounds`: islands wait for each merge. `delayed`: the merge is applied one
   * round later (DiLoCoX). `decoupled`: fragments are merged in turn while training continues.
   */
  readonly kind: 'alone' | 'rounds' | 'delayed' | 'decoupled';
  readonly fragments: number;
  readonly codec: NumberCodecName;
  /** `star` (default): the coordinator sums the updates. `butterfly`: the islands all-reduce them. */
  readonly topology?: Topology;
}

export const ALONE: Exchange = { kind: 'alone', fragments: 1, codec: 'f32' };

export interface Link {
  readonly upBitsPerS: number;
  readonly downBitsPerS: number;
  readonly roundTripS: number;
}

/** The coordinator's bandwidth and merge throughput (update values per second). */
export interface Host {
  readonly bitsPerS: number;
  readonly numbersPerS: number;
}

/**
 * Share of a link's nominal bandwidth that updates achieve. Data-parallel training at 20 Mbit/s, 80 ms and 1 % packet
 * loss averaged 7.0 Mbit/s, so a step took 5.2 s instead of the nominal 3.65 s (`npm run bench link`).
 */
export const BANDWIDTH_EFFICIENCY = 0.73;

export const updateBytes = (parameters: number, { codec }: Exchange): number => encodedBytes(codec, parameters);

export const canReduce = (islands: number): boolean => islands > 1 && islands <= MAX_CHUNKS;

/** Traffic per fragment merge in each direction, bytes: on an island's link and on the coordinator's. */
export function trafficOf(
  parameters: number,
  islands: number,
  exchange: Exchange,
): { readonly islandBytes: number; readonly hostBytes: number } {
  if (exchange.kind === 'alone') return { islandBytes: 0, hostBytes: 0 };
  const bytes = updateBytes(parameters, exchange) / exchange.fragments;
  if (exchange.topology !== 'butterfly') return { islandBytes: bytes, hostBytes: islands * bytes };
  const sumBytes = encodedBytes(sumCodecOf(exchange.codec), parameters) / exchange.fragments;
  // In butterfly all-reduce, the coordinator receives one summed update and sends one result.
  const hostBytes = (sumBytes + bytes) / 2;
  return { islandBytes: (2 * bytes * (islands - 1) + hostBytes) / islands, hostBytes };
}

/** Time from the start of a fragment's upload to the arrival of the merged fragment, s. */
export interface ExchangeTime {
  readonly upS: number;
  readonly downS: number;
  readonly mergeS: number;
  readonly latencyS: number;
  readonly allS: number;
}

export const exchangeTime = (
  parameters: number,
  islands: number,
  exchange: Exchange,
  link: Link,
  host: Host,
): ExchangeTime => {
  if (exchange.kind === 'alone') return { upS: 0, downS: 0, mergeS: 0, latencyS: 0, allS: 0 };
  return (exchange.topology === 'butterfly' ? butterflyTime : starTime)(parameters, islands, exchange, link, host);
};

/**
 * Star topology: upload, merge, download. All islands send at once, so each gets the lower of its own bandwidth and its
 * share of the host's. Takes two round trips: the request and the transfer.
 */
function starTime(parameters: number, islands: number, exchange: Exchange, link: Link, host: Host): ExchangeTime {
  const bits = (8 * updateBytes(parameters, exchange)) / exchange.fragments;
  const share = host.bitsPerS / islands;
  const effectiveBitsPerS = (bitsPerS: number): number => BANDWIDTH_EFFICIENCY * Math.min(bitsPerS, share);
  const upS = bits / effectiveBitsPerS(link.upBitsPerS);
  const downS = bits / effectiveBitsPerS(link.downBitsPerS);
  const mergeS = (islands * parameters) / exchange.fragments / host.numbersPerS;
  const latencyS = 2 * link.roundTripS;
  return { upS, downS, mergeS, latencyS, allS: upS + mergeS + downS + latencyS };
}

/**
 * Butterfly topology, in sequence: reduce-scatter among islands, upload of the sums to the host, download of the merged
 * pieces, all-gather. Round trips cover the request, the query for a sum with its pieces, the sum, and the merged
 * result.
 */
function butterflyTime(parameters: number, islands: number, exchange: Exchange, link: Link, host: Host): ExchangeTime {
  const bits = (8 * updateBytes(parameters, exchange)) / exchange.fragments;
  const sumBits = (8 * encodedBytes(sumCodecOf(exchange.codec), parameters)) / exchange.fragments;
  const betweenS =
    (bits * (islands - 1)) / islands / (BANDWIDTH_EFFICIENCY * Math.min(link.upBitsPerS, link.downBitsPerS));
  const effectiveBitsPerS = (bitsPerS: number): number =>
    BANDWIDTH_EFFICIENCY * Math.min(islands * bitsPerS, host.bitsPerS);
  const upS = betweenS + sumBits / effectiveBitsPerS(link.upBitsPerS);
  const downS = betweenS + bits / effectiveBitsPerS(link.downBitsPerS);
  // The islands' all-reduce and the host's merge each process as many values as one model fragment has.
  const mergeS = (2 * parameters) / exchange.fragments / host.numbersPerS;
  const latencyS = 5 * link.roundTripS;
  return { upS, downS, mergeS, latencyS, allS: upS + mergeS + downS + latencyS };
}

/**
 * Goodput: the share of an island's time spent on steps that reach a merge.
 *
 * Decoupled islands keep training for the τ steps of an exchange, and those steps are discarded. That gives H / (H +
 * τ), matching measurements of 91 % at H = 20, τ = 2 and 80 % at τ = 5.
 *
 * @param stepS duration of one inner step on this island
 * @param exchangedS exchange time of one fragment
 */
export function usefulShare(exchange: Exchange, innerSteps: number, stepS: number, exchangedS: number): number {
  const trainingS = innerSteps * stepS;
  switch (exchange.kind) {
    case 'alone':
      return 1;
    case 'rounds':
      return trainingS / (trainingS + exchangedS);
    case 'delayed':
      return Math.min(1, trainingS / exchangedS);
    case 'decoupled': {
      // Fragments are sent sequentially. If they cannot all be sent within H steps, the setting is infeasible.
      if (exchange.fragments * exchangedS > trainingS) return 0;
      return innerSteps / (innerSteps + Math.ceil(exchangedS / stepS));
    }
  }
}
