import { ALL_APPROVED } from '../../../exchange/protocol/run-file/market.ts';
import { HelioError } from '../../../util/errors.ts';
import { ENROLLMENT, type MachineState, machineIdOf, type ProviderMode } from '../model/machines.ts';
import type { Market } from '../model/state.ts';
import type { OrderRequirements } from '../model/terms.ts';

/** Which machines may receive a tenant's data. A market without a registry is open. */
export type Registry = Partial<Pick<Market, 'enrollment' | 'machines'>>;

export const hasRegistry = ({ enrollment }: Registry): boolean => enrollment?.get(ENROLLMENT) !== undefined;

export const providerModeOf = ({ enrollment }: Registry): ProviderMode =>
  enrollment?.get(ENROLLMENT)?.providers ?? 'open';

/** Whether the operator and the tenant both allow this machine to run the order. */
export function mayRun(
  market: Registry,
  provider: string,
  { restrictTo }: Pick<OrderRequirements, 'restrictTo'>,
): boolean {
  const machine = market.machines?.get(provider);
  if (machine === undefined || machine.state === 'waiting')
    return restrictTo === undefined && providerModeOf(market) === 'open';
  if (machine.state !== 'approved') return false;
  return restrictTo === undefined || restrictTo === ALL_APPROVED || machine.groups.includes(restrictTo);
}

/** Whether the machine may run unrestricted orders. Only then is its offer on the market. */
export const isAdmitted = (market: Registry, provider: string): boolean => mayRun(market, provider, {});

/**
 * @param groups the market's groups; undefined if it has no registry, and so could ignore the restriction
 * @throws HelioError HELIO-1002 unless the market knows the restriction
 */
export function requireRestriction(restrictTo: string | undefined, groups: readonly string[] | undefined): void {
  if (restrictTo === undefined) return;
  if (groups === undefined)
    throw new HelioError(
      'HELIO-1002',
      `market.restrictTo is "${restrictTo}", but this market does not approve machines.`,
      'Use a community server, or remove the restriction.',
    );
  const choices = [ALL_APPROVED, ...groups];
  if (!choices.includes(restrictTo))
    throw new HelioError(
      'HELIO-1002',
      `market.restrictTo is "${restrictTo}", but this server has no such machine group.`,
      `Use one of: ${choices.join(', ')}.`,
    );
}

/** Also names a machine that is offline. */
export function machineNameOf(market: Registry & Pick<Market, 'offers'>, provider: string): string {
  const machine = market.machines?.get(provider);
  return machine?.name ?? machine?.declared?.name ?? market.offers.get(provider)?.terms.name ?? machineIdOf(provider);
}

export interface Admission {
  readonly state: MachineState;
  readonly isAdmitted: boolean;
  /** For the machine's owner. */
  readonly text: string;
}

/** Undefined for a participant that is not a registered machine. */
export function admissionOf(market: Registry, provider: string): Admission | undefined {
  const state = market.machines?.get(provider)?.state;
  if (state === undefined) return undefined;
  const admitted = isAdmitted(market, provider);
  const id = machineIdOf(provider);
  const texts: Readonly<Record<MachineState, string>> = {
    approved: "The server's operator has approved this machine.",
    waiting: admitted
      ? `This machine gets only unrestricted jobs. For the others, ask the server's operator to approve its ID ${id}.`
      : `This machine gets no work until the server's operator approves it. Tell the operator its ID: ${id}.`,
    suspended: `The server's operator has suspended this machine (ID ${id}). It gets no work until it is approved again.`,
    removed: `The server's operator has removed this machine (ID ${id}). It gets no work without a new invitation or approval.`,
  };
  return { state, isAdmitted: admitted, text: texts[state] };
}
