import { z } from 'zod';
import { baseUrl } from './sources-schema.ts';

/** Schema of the `gridOperator` section of site.yaml: demand response with OpenADR. */

const secretFrom = z
  .strictObject({
    env: z.string().min(1).max(100).optional().describe('Environment variable that contains the value.'),
    file: z.string().min(1).max(1_000).optional().describe('File whose first line is the value.'),
    text: z
      .string()
      .min(1)
      .max(4_096)
      .optional()
      .describe('The value itself. Anyone who can read the site file can read it.'),
  })
  .refine(
    (from) => Object.values(from).filter((each) => each !== undefined).length === 1,
    'give one of env, file, text',
  );
export type SecretFrom = z.output<typeof secretFrom>;

export const gridOperatorSchema = z.strictObject({
  kind: z.literal('openadr-3').describe('An OpenADR 3.0 or 3.1 server (virtual top node, VTN).'),
  baseUrl: baseUrl.describe('URL of the VTN including its path, such as https://vtn.example.org/openadr3/3.1.0.'),
  program: z
    .string()
    .min(1)
    .max(128)
    .describe('programName or id of the demand response program that the site is enrolled in.'),
  clientId: secretFrom.describe('Source of the OAuth 2 client id.'),
  clientSecret: secretFrom.describe('Source of the OAuth 2 client secret.'),
  tokenUrl: baseUrl
    .optional()
    .describe(
      'OAuth 2 token endpoint. Default: the one that the VTN advertises at /auth/server, else its /auth/token.',
    ),
  scope: z.string().min(1).max(300).optional().describe('OAuth 2 scope to request, if the operator requires one.'),
  targets: z
    .array(z.string().min(1).max(128))
    .min(1)
    .max(20)
    .optional()
    .describe(
      'Targets that address this home, such as its VEN name or group. Default: those that the VTN has granted to it.',
    ),
  pollS: z
    .number()
    .min(5)
    .max(20)
    .default(10)
    .describe('Polling interval, seconds. The maximum ensures that an event takes effect within 30 s.'),
});
export type GridOperatorConfig = z.output<typeof gridOperatorSchema>;
