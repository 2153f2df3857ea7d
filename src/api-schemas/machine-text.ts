import type { JobMachines, MachineList, MachineView } from './machines.ts';

/** Sentences about machines that the server, the CLI and the pages share. */

export const OPEN_SERVER_TEXT =
  "This server is open: any machine that knows its address can take jobs and receive tenants' data.";

export const PROVIDERS_TEXT: Readonly<Record<MachineList['providers'], string>> = {
  open: OPEN_SERVER_TEXT,
  approved: "Only machines that you invite or approve get jobs and tenants' data.",
};

const READERS =
  "The server's operator can read the files that you upload. So can the providers who train your job, and they also see its model.";

/** Shown before every upload. */
export const UPLOAD_NOTICES: Readonly<Record<MachineList['providers'], string>> = {
  open: `${READERS} This server is open: anyone who knows its address can become a provider, unless you restrict the job to approved machines (market.restrictTo).`,
  approved: `${READERS} Only machines that the operator has approved get jobs.`,
};

export function machineStateText({ state, isAdmitted }: Pick<MachineView, 'state' | 'isAdmitted'>): string {
  if (state !== 'waiting') return state;
  return isAdmitted ? 'not approved' : 'waiting for approval';
}

export function holderText({ state, wasApproved }: JobMachines['machines'][number]): string {
  const then = wasApproved ? 'approved' : 'not approved at the time';
  return state === 'suspended' || state === 'removed' ? `${then}, now ${state}` : then;
}

export const restrictionText = (restrictTo: string): string =>
  restrictTo === 'approved' ? 'approved machines' : `the group "${restrictTo}"`;

export const INCOMPLETE_HOLDERS_TEXT =
  'The job began before the server kept this list, so earlier machines may be missing.';
