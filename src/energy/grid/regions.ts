/**
 * The grid regions whose signal needs no account, and which of them a location probably lies in. The borders are drawn
 * roughly and service areas interlock, so the result is a proposal that the owner can change.
 */

/** The last part of MIDAS's rate ids (appendix F of its documentation). */
export const MIDAS_REGIONS = [
  'PGE',
  'SCE',
  'SDGE',
  'LADWP',
  'SMUD',
  'P2',
  'TID',
  'IID',
  'PACW',
  'NVENERGY',
  'WALC',
] as const;
export type MidasRegion = (typeof MIDAS_REGIONS)[number];

export const GRID_REGIONS = [...MIDAS_REGIONS, 'GB'] as const;
export type GridRegion = (typeof GRID_REGIONS)[number];

export const REGION_NAMES: Readonly<Record<GridRegion, string>> = {
  PGE: 'Pacific Gas & Electric',
  SCE: 'Southern California Edison',
  SDGE: 'San Diego Gas & Electric',
  LADWP: 'Los Angeles, Burbank and Glendale',
  SMUD: 'Sacramento Municipal Utility District',
  P2: 'Modesto, Roseville and Redding (BANC)',
  TID: 'Turlock Irrigation District',
  IID: 'Imperial Irrigation District',
  PACW: 'Pacific Power (PacifiCorp West)',
  NVENERGY: 'Lake Tahoe (NV Energy)',
  WALC: 'Western Area Lower Colorado',
  GB: 'Great Britain',
};

/** Describes the grid data that a home gets in a region, or without one. */
export function regionText(region: GridRegion | 'none'): string {
  if (region === 'none')
    return 'Without live data on your grid’s emissions, work can wait only for solar power or a lower price, unless your community supplies such data.';
  return region === 'GB'
    ? 'Work can wait for hours with cleaner power. The average emissions of Great Britain’s grid come from carbonintensity.org.uk, without an account.'
    : `Work can wait for hours with cleaner power. The emissions of extra demand at ${REGION_NAMES[region]} come from California’s MIDAS service, without an account.`;
}

/** The site file's `grid.intensity` for a region. */
export const intensityFor = (region: GridRegion) =>
  region === 'GB' ? ({ kind: 'gb-carbon-intensity' } as const) : ({ kind: 'midas', region } as const);

interface Position {
  readonly latitudeDeg: number;
  readonly longitudeDeg: number;
}
type Point = readonly [latitudeDeg: number, longitudeDeg: number];

const polygon = (text: string): readonly Point[] =>
  text.split(/\s+/).map((pair) => pair.split(',').map(Number) as [number, number]);

const CALIFORNIA = polygon(
  `42,-125 42,-120 39,-120 35,-114.63 34.8,-114.57 34.45,-114.38 34.3,-114.13 34.1,-114.42 33.6,-114.53 33.05,-114.68
  32.85,-114.47 32.73,-114.62 32.72,-114.72 32.535,-117.12 32.5,-119 34,-121.2 40,-125`,
);
/** Without Northern Ireland, the Isle of Man and the Channel Islands, which are on other grids. */
const GREAT_BRITAIN = polygon(
  `49.8,-6.6 52,-5.6 53.6,-4.8 54.4,-3.9 54.6,-5.2 55.25,-5.85 55.6,-6.8 56.8,-8 58.5,-7.8 61,-1.5 61,0 52.7,2.2
  51.1,1.55 50.4,0 49.8,-4.5`,
);

/** The first area that contains a Californian location applies. The rest of the state is PG&E's. */
const AREAS: readonly (readonly [MidasRegion, readonly Point[]])[] = [
  ['PACW', polygon('42.1,-125 42.1,-119.9 41.2,-119.9 41.1,-122.4 41.45,-125')],
  ['NVENERGY', polygon('39.7,-120.5 39.7,-119.9 38.5,-119.2 38.5,-119.9 39,-120.25')],
  ['P2', polygon('40.68,-122.46 40.68,-122.28 40.5,-122.28 40.5,-122.46')],
  ['P2', polygon('38.81,-121.38 38.81,-121.26 38.76,-121.22 38.725,-121.22 38.725,-121.38')],
  ['SMUD', polygon('38.73,-121.6 38.72,-121.1 38.5,-121.03 38.23,-121.3 38.3,-121.52 38.6,-121.51')],
  ['P2', polygon('37.75,-121.15 37.75,-120.72 37.62,-120.72 37.62,-121.15')],
  ['TID', polygon('37.62,-121.15 37.62,-120.65 37.38,-120.65 37.38,-121.15')],
  ['WALC', polygon('35,-114.75 35,-114 34.2,-114 34.2,-114.5')],
  ['IID', polygon('33.85,-116.32 33.45,-115.5 33.43,-114.4 32.5,-114.4 32.5,-116.1 33.43,-116.1 33.6,-116.32')],
  ['SDGE', polygon('33.62,-117.62 33.45,-117.4 33.43,-116.1 32.4,-116.1 32.4,-117.6 33.45,-117.75')],
  [
    'LADWP',
    polygon(`34.34,-118.52 34.29,-118.25 34.12,-118.18 34.02,-118.19 33.94,-118.27 33.99,-118.33 33.93,-118.44
      34.05,-118.46 34.04,-118.57 34.15,-118.66 34.28,-118.64`),
  ],
  ['LADWP', polygon('33.81,-118.31 33.81,-118.23 33.7,-118.23 33.7,-118.32')],
  [
    'SCE',
    polygon(`34.4,-120.4 34.6,-120.2 34.85,-118.9 35.3,-118.7 35.7,-119 35.7,-119.35 36.2,-119.5 36.3,-119.75
      36.42,-119.7 36.45,-118.8 37.6,-119.1 38.5,-119.5 38.5,-114 32,-114 32,-120.4`),
  ],
];

/** Ray casting. */
function isInside({ latitudeDeg, longitudeDeg }: Position, corners: readonly Point[]): boolean {
  const crossings = corners.filter(([lat, lon], i) => {
    const [lastLat, lastLon] = corners.at(i - 1)!;
    const isBetween = lat > latitudeDeg !== lastLat > latitudeDeg;
    return isBetween && longitudeDeg < lon + ((lastLon - lon) * (latitudeDeg - lat)) / (lastLat - lat);
  });
  return crossings.length % 2 === 1;
}

/** @returns undefined where no signal is available without an account */
export function regionAt(position: Position): GridRegion | undefined {
  if (isInside(position, GREAT_BRITAIN)) return 'GB';
  if (!isInside(position, CALIFORNIA)) return undefined;
  return AREAS.find(([, corners]) => isInside(position, corners))?.[0] ?? 'PGE';
}
