import { z } from 'zod';

/**
 * Shared fields of the HTTP API's schemas. The schemas in this folder define the dashboard's types, request validation
 * and /v1/openapi.json. Times are Unix seconds, energy is in Wh and emissions are in gCO2e. Null means unknown.
 */

export const count = z.int().min(0);
export const amount = z.number();
export const known = amount.nullable();
/** The unit that every `tokens` field counts. */
export const unit = z.enum(['tokens', 'examples']);
