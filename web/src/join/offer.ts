import type { Offer } from '../../../src/api/schemas/access.ts';
import { get, queryOf, runPath } from '../data/api.ts';
import type { JoinLink } from './link.ts';

/** Fetches the run's description and requirements, and the progress of `island`. @throws ApiError */
export const fetchOffer = ({ run, invitation }: JoinLink, island?: string): Promise<Offer> =>
  get<Offer>(runPath(run, 'offer') + queryOf({ island }), invitation === null ? {} : { 'x-invitation': invitation });

/** The initial download: the runtime, the model and the first data chunks. */
export const totalBytes = ({ modelBytes, dataBytes }: Offer, engineBytes: number): number =>
  engineBytes + modelBytes + dataBytes;
