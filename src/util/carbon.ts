/**
 * The carbon intensity of electricity that is assumed when none is given, in gCO2e/kWh. It is the world average that
 * CodeCarbon takes from the IEA's Global Energy & CO2 Status Report 2019.
 */
export const WORLD_AVERAGE_G_PER_KWH = 475;
