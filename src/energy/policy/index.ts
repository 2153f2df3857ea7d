/** The energy policy: a pure function that decides when a site's machine trains or pauses. */
export { type Decision, decide } from './decide.ts';
export { type LinkCaps, linkCapsAt, lowerCaps, NO_CAPS } from './link-caps.ts';
export { clockTime } from './local-time.ts';
export { shareOf } from './plan-forecast.ts';
export { MODES, type Mode, type Policy, policySchema } from './policy-schema.ts';
export {
  newMemory,
  type Override,
  type PolicyMemory,
  policyMemorySchema,
  type Signal,
  type SiteForecast,
  type SiteNow,
  type Vehicle,
} from './site-now.ts';
export { FULL_PERCENT } from './surplus.ts';
