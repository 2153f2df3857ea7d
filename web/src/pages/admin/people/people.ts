import type { Quotas, TenantAccount } from '../../../../../src/api/schemas/community.ts';
import { request } from '../../../data/api.ts';

/** A change to a whole school takes longer than other requests. */
const TIMEOUT_MS = 300_000;

/** Calls a route for several people. @throws ApiError */
export async function askPeople<T>(method: 'POST' | 'PATCH', path: string, body: object): Promise<T> {
  const init = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  return (await request(`/v1/operator/people${path}`, { ...init, signal: AbortSignal.timeout(TIMEOUT_MS) })).json();
}

const ACCESS = { 'signed-in': 'Active', invited: 'Invited', none: 'Needs a link' } as const;
export const STATUSES = [...Object.values(ACCESS), 'Suspended'] as const;

export const statusOf = ({ isSuspended, access = 'none' }: TenantAccount): string =>
  isSuspended ? 'Suspended' : ACCESS[access];

export const nameOf = ({ displayName, name }: TenantAccount): string => displayName ?? name;

/** The detail that tells a person from a namesake, followed by any further facts. */
export const aboutText = (
  { group, name, email }: Partial<Record<'group' | 'name' | 'email', string | null | undefined>>,
  ...more: readonly (string | undefined)[]
): string => [group, name, email, ...more].filter(Boolean).join(' · ');

export const peopleText = (total: number): string => (total === 1 ? '1 person' : `${total} people`);

/** For searching: "zoe o'neil" finds Zoë O’Neil. */
export const searchText = (text: string): string =>
  text
    .normalize('NFKD')
    .replace(/[\p{M}'’]/gu, '')
    .toLowerCase()
    .trim();

export const GB = 1e9;

interface QuotaField {
  readonly key: keyof Quotas;
  readonly label: string;
  readonly kind: 'bytes' | 'count' | 'weight';
  /** In the unit that the operator types. */
  readonly max: number;
}

export const QUOTAS: readonly QuotaField[] = [
  { key: 'storageBytes', label: 'Uploads', kind: 'bytes', max: 1e6 },
  { key: 'resultBytes', label: 'Results', kind: 'bytes', max: 1e6 },
  { key: 'memoryBytes', label: 'Server memory', kind: 'bytes', max: 1e6 },
  { key: 'jobs', label: 'Stored jobs', kind: 'count', max: 100_000 },
  { key: 'running', label: 'Jobs at a time', kind: 'count', max: 1_000 },
  { key: 'chatRequests', label: 'Chats at a time', kind: 'count', max: 1_000 },
  { key: 'shares', label: 'Shares of the queue', kind: 'weight', max: 1e6 },
];
