export const PAGE_PACKAGES: readonly string[];
export function copyLoadedPackages(program: string): void;
export function thirdPartyLicenses(): string;
