/** How much a drill does: its full count in the campaign tier, and less on every landing. */

export const isCampaignTier = process.env["CAIRN_TIER"] === "campaign";
