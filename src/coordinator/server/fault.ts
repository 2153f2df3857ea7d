import { HelioError } from '../../util/errors.ts';

/**
 * Classifies an error caused by an island's message. Only what no honest island of the same version would send is a
 * violation (`offence`), which counts toward a ban.
 *
 * | cause | code | result |
 * | --- | --- | --- |
 * | malformed or unexpected message or frame, or a payload of the wrong size or codec | HELIO-4004 | violation |
 * | the same from another version of Heliotrope | HELIO-4004 | refused |
 * | update with a wrong signature or non-finite values | HELIO-4008 | violation |
 * | no common protocol version | HELIO-4006 | refused |
 * | missing or invalid invitation, another island's name or key, too many messages | HELIO-4003 | refused |
 * | banned key | HELIO-4005 | refused |
 * | cannot connect through a relay | HELIO-4013 | refused; the island connects directly |
 * | update with an outlying norm or too many tokens | HELIO-4007 | update left out |
 * | the coordinator cannot store an update | HELIO-3002 to 3004 | update left out |
 * | the aggregation thread died | HELIO-2001 | the run fails |
 * | unexpected exception (a bug) | none | refused; one island's input must not end the run |
 * | implausible claims or losses, no answer | none | bounded, recorded, not awaited |
 */
export type Fault = 'offence' | 'version' | 'refusal' | 'disk' | 'ours' | 'bug';

/** @param isOtherVersion whether the island runs another version of Heliotrope */
export function faultOf(error: unknown, isOtherVersion = false): Fault {
  if (!(error instanceof HelioError)) return 'bug';
  switch (error.code) {
    case 'HELIO-4004':
      return isOtherVersion ? 'version' : 'offence';
    case 'HELIO-4008':
      return 'offence';
    case 'HELIO-3002':
    case 'HELIO-3003':
    case 'HELIO-3004':
      return 'disk';
    case 'HELIO-4003':
    case 'HELIO-4005':
    case 'HELIO-4006':
    case 'HELIO-4007':
    case 'HELIO-4013':
      return 'refusal';
    default:
      return 'ours';
  }
}

/** The error that an island receives when its message triggers a coordinator bug. */
export const internalError = (cause: unknown): HelioError =>
  new HelioError(
    'HELIO-4003',
    `The coordinator failed to process a message: ${cause}`,
    'Report this as a bug, with the Heliotrope versions of the host and the island.',
  );
