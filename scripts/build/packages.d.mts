export const PAGE_PACKAGES: readonly string[];
export function thirdPartyLicenses(): string;
