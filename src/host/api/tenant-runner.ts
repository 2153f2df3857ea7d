import type { Context } from 'hono';
import { HelioError } from '../../util/errors.ts';
import type { Job, ModelRunner, TaskRunner } from '../inference/model-runner.ts';
import type { ApiEnvironment, ApiOptions } from './context.ts';
import { redactedError } from './tenant-responses.ts';

/** A tenant's quota for chat and predictions. @throws HelioError HELIO-1007 if it is zero */
export async function maxTasksOf(tenant: string, options: ApiOptions): Promise<number> {
  const maxTasks = (await options.community!.tenants.get(tenant)).quotas.chatRequests;
  if (maxTasks === 0)
    throw new HelioError(
      'HELIO-1007',
      'Your account may not run models on this server.',
      "Download the model, or ask the server's operator for a chat quota.",
    );
  return maxTasks;
}

/** The model runner within the visitor's quota. @throws HelioError as {@link maxTasksOf} */
export async function runnerFor(
  c: Context<ApiEnvironment>,
  options: ApiOptions,
  runner: ModelRunner,
): Promise<TaskRunner> {
  const { tenant } = c.get('visitor');
  if (tenant === undefined) return runner;
  const maxTasks = await maxTasksOf(tenant, options);
  return {
    run: <Result>(job: Job): Promise<Result> =>
      runner.run<Result>({ ...job, client: { id: tenant, maxTasks } }).catch((error: unknown) => {
        throw redactedError(c, options, error);
      }),
  };
}
