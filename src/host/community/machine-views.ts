/** The market's machine registry as the API shows it. */

import type { JobMachines, MachineList, MachineView } from '../../api/schemas/machines.ts';
import { enrollmentOf } from '../../market/core/handlers/enrollment.ts';
import { hasLeaseHistory, reliabilityOf } from '../../market/core/matching/reputation.ts';
import { isAdmitted, machineNameOf, providerModeOf } from '../../market/core/matching/trust.ts';
import { MACHINE_STATES, machineIdOf, type RegisteredMachine } from '../../market/core/model/machines.ts';
import type { Lease, Market } from '../../market/core/model/state.ts';
import { HelioError } from '../../util/errors.ts';
import type { FleetHealth } from './fleet-health.ts';

/** The running jobs, by their account on the market. */
type WorkByAccount = ReadonlyMap<string, MachineView['work'][number]>;

const openLeasesOf = (market: Market, key: string): readonly Lease[] =>
  market.leases.of(key).filter(({ provider, life }) => provider === key && life.state !== 'closed');

export function machineListOf(market: Market, nowS: number, work: WorkByAccount, health: FleetHealth): MachineList {
  const { providers, groups } = enrollmentOf(market);
  const rank = ({ state }: MachineView): number => MACHINE_STATES.indexOf(state);
  return {
    providers: providerModeOf(market),
    isChosen: providers !== null,
    machines: [...market.machines.entries()]
      .map(([, machine]) => machineViewOf(market, machine, work, health))
      .sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, 'en', { numeric: true })),
    groups: [...groups],
    invitations: [...market.machineInvitations.entries()]
      .map(([id, { name, groups, uses, used, expiresAtS }]) => ({
        id,
        name,
        groups: [...groups],
        uses,
        used,
        expiresAtS,
      }))
      .filter(({ expiresAtS }) => expiresAtS > nowS),
  };
}

function machineViewOf(
  market: Market,
  machine: RegisteredMachine,
  work: WorkByAccount,
  health: FleetHealth,
): MachineView {
  const { provider: key, state, sinceS, groups, declared, seenS } = machine;
  const leaseByRun = new Map(openLeasesOf(market, key).map((lease) => [lease.run.id, lease]));
  return {
    key,
    id: machineIdOf(key),
    name: machineNameOf(market, key),
    state,
    sinceS,
    isAdmitted: isAdmitted(market, key),
    groups: [...groups],
    isOnline: (market.offers.get(key) ?? market.heldOffers.get(key)) !== undefined,
    seenAtS: seenS,
    hardware: declared && hardwareText(declared),
    reliability: hasLeaseHistory(market, key) ? reliabilityOf(market, key) : null,
    health: health.of(key),
    work: [...leaseByRun].map(([name, { tenant }]) => work.get(tenant) ?? { job: null, name, tenant: null }),
  };
}

function hardwareText(declared: NonNullable<RegisteredMachine['declared']>): string {
  const { accelerator, acceleratorMemoryGB, memoryGB } = declared;
  const size = acceleratorMemoryGB === undefined ? '' : ` (${Math.round(acceleratorMemoryGB)} GB)`;
  return `${accelerator === null ? 'no GPU' : accelerator + size}, ${Math.round(memoryGB)} GB of memory`;
}

/** The key of the machine with this key, ID or name. Owners choose names, so a name never outranks an ID. */
export function findMachine(market: Market, named: string): string {
  const keys = [...market.machines.entries()].map(([key]) => key);
  const identified = keys.filter((key) => key === named || machineIdOf(key) === named);
  const matches = identified.length > 0 ? identified : keys.filter((key) => machineNameOf(market, key) === named);
  if (matches.length === 1) return matches[0]!;
  if (matches.length === 0)
    throw new HelioError(
      'HELIO-1005',
      `There is no machine "${named}".`,
      'A machine is listed once it has run `heliotrope provide`. See `heliotrope community machines`.',
    );
  const choices = identified.length > 0 ? matches : matches.map(machineIdOf);
  throw new HelioError(
    'HELIO-1006',
    `${matches.length} machines are called "${named}".`,
    `Ask the owner for the machine's ID, and use that: ${choices.slice(0, 10).join(', ')}.`,
  );
}

/** One entry per machine, also if the job's run was created more than once. */
export const holdersOf = (market: Market, account: string): JobMachines['machines'] =>
  [...Map.groupBy(market.holders.of(account), ({ provider }) => provider)]
    .map(([key, rows]) => ({
      id: machineIdOf(key),
      name: machineNameOf(market, key),
      state: market.machines.get(key)?.state ?? 'waiting',
      ownName: market.machines.get(key)?.declared?.name ?? null,
      wasApproved: rows.every(({ wasApproved }) => wasApproved),
      fromS: Math.min(...rows.map(({ fromS }) => fromS)),
      untilS: openLeasesOf(market, key).some(({ tenant }) => tenant === account)
        ? null
        : Math.max(...rows.map(({ untilS }) => untilS)),
    }))
    .sort((a, b) => a.fromS - b.fromS);
