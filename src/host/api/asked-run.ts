import type { Context } from 'hono';
import type { RunSource, Runs } from '../../run/views/run-source.ts';
import { HelioError } from '../../util/errors.ts';
import { maySee } from '../auth/visitor.ts';
import type { ApiEnvironment } from './environment.ts';

/**
 * Finds the run named in the request path.
 * @throws HelioError HELIO-1005 if the run does not exist or the visitor may not see it
 */
export async function askedRun(
  c: Context<ApiEnvironment>,
  runs: Runs,
  name = c.req.param('run') ?? '',
): Promise<RunSource> {
  const source = await runs.find(name);
  if (source !== undefined && maySee(c.get('visitor'), source.run)) return source;
  throw new HelioError('HELIO-1005', `There is no run ${name}.`, 'List the runs with `heliotrope run list`.');
}
