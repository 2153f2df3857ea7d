import type { Offer } from '../../../src/report/api/access.ts';
import { get, runPath } from '../data/api.ts';
import type { JoinLink } from './link.ts';

/** What the run asks of an island, told to whoever has an invitation. @throws ApiError */
export const askOffer = ({ run, invitation }: JoinLink): Promise<Offer> =>
  get<Offer>(runPath(run, 'offer'), invitation === null ? {} : { 'x-invitation': invitation });

/** The engine, the model, and the first pieces of data. */
export const totalBytes = ({ modelBytes, dataBytes }: Offer, engineBytes: number): number =>
  engineBytes + modelBytes + dataBytes;
