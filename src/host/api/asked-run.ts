import type { Context } from 'hono';
import type { RunSource, Runs } from '../../run/views/run-source.ts';
import { HelioError } from '../../util/errors.ts';
import { maySee } from '../auth/visitor.ts';
import type { ApiEnvironment } from './environment.ts';

/**
 * The run that a path names, for whoever may see it.
 *
 * @throws HelioError HELIO-1005 where there is none, which is also what others are told of one that they may not see
 */
export async function askedRun(
  c: Context<ApiEnvironment>,
  runs: Runs,
  name = c.req.param('run') ?? '',
): Promise<RunSource> {
  const source = await runs.find(name);
  if (source !== undefined && maySee(c.get('visitor'), source.run)) return source;
  throw new HelioError('HELIO-1005', `There is no run ${name}.`, '`heliotrope run list` lists those that there are.');
}
