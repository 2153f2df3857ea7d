/** The routes with which the operator of a community server looks after its storage. */

import { createRoute } from '@hono/zod-openapi';
import { diskReportSchema, takenSnapshotSchema } from '../../api/schemas/operations.ts';
import type { Community } from '../community/community.ts';
import { post } from './community-routes.ts';
import type { Api } from './context.ts';
import { get } from './routes.ts';

const ROUTES = {
  disk: createRoute(get('/v1/operator/disk', 'Disk space, and what takes it. Operators only.', diskReportSchema)),
  snapshot: createRoute(
    post(
      '/v1/operator/snapshots',
      'Freezes the runs folder for `community backup`. Operators only.',
      takenSnapshotSchema,
    ),
  ),
} as const;

export function addOperationsRoutes(app: Api, community: Community): void {
  app.openapi(ROUTES.disk, async (c) => c.json(await community.disk.report(), 200));
  app.openapi(ROUTES.snapshot, async (c) => c.json({ name: await community.snapshot() }, 200));
}
