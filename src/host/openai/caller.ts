import type { IncomingMessage, ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import type { Context } from 'hono';
import type { HostedJob } from '../../api/schemas/community.ts';
import { isProxied } from '../../exchange/net/request-address.ts';
import { type ApiEnvironment, type ApiOptions, tenantOf } from '../api/context.ts';
import { incomingOf } from '../api/guard.ts';

import type { Community } from '../community/community.ts';
import type { Jobs } from '../community/jobs.ts';

export type RequestContext = Context<ApiEnvironment>;

/** The tenant that sends a request, and the server's job queue. */
export interface Caller {
  readonly tenant: string;
  readonly jobs: Jobs;
  readonly community: Community;
}

const PAGE = 100;

/** @throws HelioError HELIO-1007 unless the visitor is a tenant, which only a community server has */
export const callerOf = (c: RequestContext, { community }: ApiOptions): Caller => ({
  tenant: tenantOf(c),
  jobs: community!.jobs,
  community: community!,
});

/** Newest first. The tenant's quota limits their number. */
export async function allJobs({ tenant, jobs }: Caller): Promise<readonly HostedJob[]> {
  const all: HostedJob[] = [];
  for (;;) {
    const page = await jobs.list(tenant, { after: all.at(-1)?.id, limit: PAGE });
    all.push(...page.jobs);
    if (!page.hasMore) return all;
  }
}

/**
 * Sends a request whose body names a run to the host that owns the run.
 * @returns whether it was another host, which has then responded
 */
export async function forwardToOwner(
  c: RequestContext,
  options: ApiOptions,
  run: string,
  body: Buffer,
): Promise<boolean> {
  const incoming = incomingOf(c);
  if (incoming === undefined || isProxied(incoming)) return false;
  const forward = await options.elsewhere?.(run);
  if (forward === undefined) return false;
  // The original's body has been read.
  const { method, url, headers, socket } = incoming;
  const replayed = Object.assign(Readable.from([body]), { method, url, headers, socket }) as unknown as IncomingMessage;
  await forward(replayed, (c.env as { readonly outgoing: ServerResponse }).outgoing, c.get('visitor'));
  return true;
}
