import { z } from 'zod';
import { positive } from './numbers.ts';

const text = (maxChars: number) => z.string().trim().min(1).max(maxChars).optional();

const pageSchema = z.strictObject({
  goal: text(2_000).describe('What the run trains and why, as plain text.'),
  join: text(2_000).describe('How to ask for an invitation, as plain text. Do not put an invitation link here.'),
  anonymous: z
    .array(z.string().max(63))
    .max(1_000)
    .optional()
    .describe('Islands whose public name is not shown, by their island name or that public name.'),
  checkpoints: z.boolean().default(true).describe('Let visitors download a recent checkpoint from the host.'),
  allowLocalData: z
    .boolean()
    .optional()
    .describe(
      'Admit islands that train on their own files (`join --data`). Default: false, unless the data are private.',
    ),
});

const hubSchema = z.strictObject({
  repo: z.string().min(1).max(200).describe("The model repository, as OWNER/NAME. The host's Hub login is used."),
  everyMinutes: positive.max(1_000_000).default(360).describe('Minimum time between two pushes.'),
  public: z.boolean().default(false).describe('Create the repository as public. An existing one keeps its visibility.'),
});

export type HubSettings = z.output<typeof hubSchema>;

/** Whether a run admits only islands that train on its own data, as its public page claims of the model. */
export const refusesLocalData = (job: {
  readonly data: { readonly private: boolean };
  readonly publish?: { readonly page?: { readonly allowLocalData?: boolean | undefined } | undefined } | undefined;
}): boolean => job.publish?.page !== undefined && job.publish.page.allowLocalData !== true && !job.data.private;

/** Whether islands may download the trained model. Federation sites may, unless each has a model of its own. */
export const offersResult = (job: {
  readonly data: { readonly private: boolean };
  readonly model: { readonly personal?: unknown };
  readonly publish?: { readonly toIslands?: boolean | undefined } | undefined;
}): boolean => (job.data.private || job.publish?.toIslands === true) && job.model.personal === undefined;

/** An invitation admits any holder, and a sign-in link opens the dashboard. `none` only asks the host. */
const SECRET_LINK = /[#&](?:invitation=(?!none\b)|open=)/;
/** A Hub token, an API token, or an invitation without its link. */
const TOKEN = /\b(?:hf_[A-Za-z0-9]{30}|helio_\w+_[\w-]{30}|eyJ[\w-]{20,}\.[\w-]{20})/;

export const publishSchema = z
  .strictObject({
    page: pageSchema
      .superRefine((page, context) => {
        for (const key of ['goal', 'join'] as const)
          if ([SECRET_LINK, TOKEN].some((secret) => secret.test(page[key] ?? '')))
            context.addIssue({
              code: 'custom',
              path: [key],
              message: 'contains an invitation, a sign-in link or a token, which every visitor could use: remove it',
            });
      })
      .optional()
      .describe('Serve a page at /public/RUN that needs no token. `{}` turns it on with the defaults.'),
    toIslands: z
      .boolean()
      .optional()
      .describe('Let the islands that trained download the model when the run finishes.'),
    hub: hubSchema.optional().describe('Push checkpoints, and then the trained model, to the Hugging Face Hub.'),
  })
  .describe('What the host makes public. Default: nothing.');
