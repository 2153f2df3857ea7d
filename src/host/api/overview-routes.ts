/** The routes of the operator's start page and queue. `community-routes.ts` refuses other visitors. */
import { createRoute, z } from '@hono/zod-openapi';
import { attentionSchema, type QueueEntry, queueEntrySchema } from '../../api/schemas/administration.ts';
import type { MachineList } from '../../api/schemas/machines.ts';
import { operatorQueueOf } from '../../market/server/views.ts';
import { diskSpaceOf } from '../../util/disk-space.ts';
import { attentionOf, isStuck } from '../community/attention.ts';
import type { Community } from '../community/community.ts';
import type { Api, ApiOptions } from './context.ts';
import { get } from './routes.ts';

const ROUTES = {
  attention: createRoute(
    get('/v1/operator/attention', "What needs the operator's attention, most urgent first.", attentionSchema),
  ),
  queue: createRoute(
    get('/v1/operator/queue', 'The unfinished jobs with their machines, oldest first.', z.array(queueEntrySchema)),
  ),
} as const;

export function addOverviewRoutes(app: Api, community: Community, { folder }: ApiOptions): void {
  const queueOf = async ({ machines }: MachineList): Promise<QueueEntry[]> =>
    (await community.jobs.unfinished()).map((job) => ({
      ...job,
      machineNames: machines.filter(({ work }) => work.some((each) => each.job === job.id)).map(({ name }) => name),
      isStuck: isStuck(job),
    }));
  app.openapi(ROUTES.queue, async (c) => c.json(await queueOf(await community.machines.list()), 200));
  app.openapi(ROUTES.attention, async (c) => {
    const fleet = await community.machines.list();
    const attention = attentionOf({
      fleet,
      disk: await diskSpaceOf(folder),
      queue: await queueOf(fleet),
      settling: await community.jobs.settling(),
      decisions: await community.market.look(operatorQueueOf),
      people: (await community.tenants.all()).length,
      hasPassword: await community.password.isSet(),
    });
    return c.json(attention, 200);
  });
}
