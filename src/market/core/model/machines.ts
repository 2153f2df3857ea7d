import type { OfferTerms } from './terms.ts';

/** The rows of the machine registry, which only the market of a community server keeps. */

export const PROVIDER_MODES = ['open', 'approved'] as const;
export type ProviderMode = (typeof PROVIDER_MODES)[number];

/** A machine is `waiting` until the operator decides. On an open server, it gets unrestricted jobs meanwhile. */
export const MACHINE_STATES = ['waiting', 'approved', 'suspended', 'removed'] as const;
export type MachineState = (typeof MACHINE_STATES)[number];

/** The ID of the only row of {@link Enrollment}. */
export const ENROLLMENT = 'enrollment';

export interface Enrollment {
  /** Null until the operator chooses. The market is then open. */
  readonly providers: ProviderMode | null;
  readonly groups: readonly string[];
  /** Leases that ended before this time have no {@link DataHolder}. */
  readonly recordedFromS: number;
}

export interface RegisteredMachine {
  readonly provider: string;
  /** The operator's name for the machine. Approval sets it, so that an owner cannot take another machine's name later. */
  readonly name: string | null;
  readonly state: MachineState;
  readonly sinceS: number;
  readonly groups: readonly string[];
  /** The ID of the invitation that approved the machine. */
  readonly invitation: string | null;
  /** From the machine's last offer, and so unverified. */
  readonly declared: Pick<OfferTerms, 'name' | 'accelerator' | 'acceleratorMemoryGB' | 'memoryGB'> | null;
  readonly seenS: number;
}

export interface MachineInvitation {
  readonly id: string;
  /** The SHA-256 of the code, in hexadecimal. */
  readonly sha256: string;
  readonly name: string;
  readonly groups: readonly string[];
  readonly uses: number;
  readonly used: number;
  readonly createdAtS: number;
  readonly expiresAtS: number;
}

/** Why a code approves no machine, in the words that its owner reads. */
export const INVITATION_REFUSALS = {
  expired: 'This invitation has expired.',
  used: 'This invitation has already been used or revoked.',
  unknown: 'The server does not know this invitation. The link may be incomplete, revoked or used up.',
} as const;

/** A machine's access to one run. It outlasts the leases, because an island may reconnect after its lease has ended. */
export interface DataHolder {
  readonly id: string;
  readonly tenant: string;
  readonly provider: string;
  readonly run: string;
  readonly restrictTo?: string | undefined;
  /** The IDs of the run invitations that the machine may still use, and of those that the tenant must revoke. */
  readonly invitations: readonly string[];
  readonly revoked: readonly string[];
  /** Whether the machine was approved at the start of every lease. */
  readonly wasApproved: boolean;
  readonly fromS: number;
  /** When the latest lease began or ended. */
  readonly untilS: number;
}

/** The start of a machine's key, which its owner and the operator compare. Unlike base64, it never looks like a flag. */
export const machineIdOf = (key: string): string =>
  Array.from(atob(key.slice(0, 8).replaceAll('-', '+').replaceAll('_', '/')), (byte) =>
    byte.charCodeAt(0).toString(16).padStart(2, '0'),
  ).join('');
