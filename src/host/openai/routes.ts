/**
 * A thin adapter for OpenAI's clients. It keeps no state of its own. On a community server, files are the tenant's
 * uploads, and fine-tuning jobs and models are the tenant's jobs. Any other host offers only its runs, as models.
 */
import type { ApiAdapter } from '../api/api.ts';
import type { Api, ApiOptions } from '../api/context.ts';
import { problem } from '../api/problem.ts';
import type { ModelRunner } from '../inference/model-runner.ts';
import { addFileRoutes } from './files.ts';
import { addFineTuningRoutes } from './fine-tuning.ts';
import { addJobModels, addRunModels } from './models.ts';
import { openAiErrors } from './wire.ts';

const PATHS = '/openai/*';

export const OPENAI_ADAPTER: ApiAdapter = { paths: PATHS, errors: openAiErrors, addRoutes };

function addRoutes(app: Api, options: ApiOptions, runner: ModelRunner): void {
  if (options.community === undefined) addRunModels(app, options, runner);
  else {
    addFileRoutes(app, options, runner);
    addFineTuningRoutes(app, options);
    addJobModels(app, options, runner);
  }
  app.all(PATHS, (c) =>
    problem(c, 404, `${c.req.method} ${c.req.path} is not supported.`, {
      remedy:
        'A host has models and chat/completions under /openai/v1, and a community server also files and fine_tuning/jobs.',
    }),
  );
}
