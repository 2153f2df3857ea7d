import type { JobMachines, MachineList, MachineView } from './machines.ts';

/** Sentences about machines that the server, the CLI and the pages share. */

export const OPEN_SERVER_TEXT =
  "This server is open: any machine that knows its address can take jobs and receive tenants' data.";

export const PROVIDERS_TEXT: Readonly<Record<MachineList['providers'], string>> = {
  open: OPEN_SERVER_TEXT,
  approved: "Only machines that you invite or approve get jobs and tenants' data.",
};

/** Shown to a tenant before every upload. */
export const PROVIDERS_NOTICES: Readonly<Record<MachineList['providers'], string>> = {
  open: 'This server is open: anyone who knows its address can add a machine and receive your data, unless you restrict the job to approved machines.',
  approved: 'Only machines that the operator has approved get jobs.',
};

export const RESTRICTION_HINT = 'To do so, add `market: { restrictTo: approved }` to the run file.';

export function machineStateText({ state, isAdmitted }: Pick<MachineView, 'state' | 'isAdmitted'>): string {
  if (state !== 'waiting') return state;
  return isAdmitted ? 'not approved' : 'waiting for approval';
}

export function holderText({ name, ownName, state, wasApproved }: JobMachines['machines'][number]): string {
  const then = wasApproved ? 'approved' : 'not approved at the time';
  const now = state === 'suspended' || state === 'removed' ? `, now ${state}` : '';
  return `${then}${now}${(ownName ?? name) === name ? '' : `; its owner calls it ${ownName}`}`;
}

export const restrictionText = (restrictTo: string): string =>
  restrictTo === 'approved' ? 'approved machines' : `the group "${restrictTo}"`;

export const INCOMPLETE_HOLDERS_TEXT =
  'The job began before the server kept this list, so earlier machines may be missing.';
