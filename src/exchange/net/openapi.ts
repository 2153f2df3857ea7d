import type { z } from '@hono/zod-openapi';

/** An OpenAPI request body or response in JSON. */
export const json = <T extends z.ZodType>(schema: T, description: string) => ({
  description,
  content: { 'application/json': { schema } },
});
