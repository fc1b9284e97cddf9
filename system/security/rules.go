package security

import "github.com/forebay/forebay/system/proto"

// rule lists the roles that may call one RPC, and says how the Guard treats the call.
type rule struct {
	roles   Role
	audited bool // every call is recorded, not only a denial
	// scoped admits credentials with a dfs.Scope. The RPC must enforce it, or need block tokens.
	scoped bool
	// survivesRevocation lets a stream continue after its credential has expired or been revoked.
	survivesRevocation bool
}

// rules has a row for every RPC. An RPC without one is denied to all callers.
//
// The gateway role may inspect the cluster, because the REST API offers that to the superuser.
// The worker role may get a report, to wait for the masters' upgrade.
var rules = map[string]rule{
	proto.Metadata_Execute_FullMethodName:   {roles: Clients, scoped: true},
	proto.Metadata_Stream_FullMethodName:    {roles: Clients, scoped: true},
	proto.Callbacks_Open_FullMethodName:     {roles: Clients, scoped: true},
	proto.Callbacks_OpenMany_FullMethodName: {roles: Clients, scoped: true},

	proto.Followers_ReadIndex_FullMethodName: {roles: Master},
	proto.Followers_Announce_FullMethodName:  {roles: Master},

	proto.Blocks_Identify_FullMethodName:   {roles: Worker},
	proto.Blocks_Register_FullMethodName:   {roles: Worker},
	proto.Blocks_Heartbeat_FullMethodName:  {roles: Worker},
	proto.Blocks_GetMembers_FullMethodName: {roles: Worker},
	proto.Blocks_Mounts_FullMethodName:     {roles: Worker},

	proto.Admin_Report_FullMethodName:           {roles: Admin | Gateway | Worker},
	proto.Admin_GetActivity_FullMethodName:      {roles: Admin | Gateway},
	proto.Admin_GetDiagnostics_FullMethodName:   {roles: Admin | Gateway},
	proto.Admin_CheckStores_FullMethodName:      {roles: Admin | Gateway},
	proto.Admin_Membership_FullMethodName:       {roles: Admin | Gateway},
	proto.Admin_ChangeMembership_FullMethodName: {roles: Admin, audited: true},
	proto.Admin_Checkpoint_FullMethodName:       {roles: Admin, audited: true},
	proto.Admin_Backup_FullMethodName:           {roles: Admin, audited: true},
	proto.Admin_HeldOrders_FullMethodName:       {roles: Admin, audited: true},
	proto.Admin_Upgrade_FullMethodName:          {roles: Admin, audited: true},

	proto.Security_WhoAmI_FullMethodName:     {roles: Owner, scoped: true},
	proto.Security_GetKeys_FullMethodName:    {roles: Worker},
	proto.Security_RotateKeys_FullMethodName: {roles: Admin, audited: true},

	proto.Jobs_Submit_FullMethodName:        {roles: Clients, audited: true},
	proto.Jobs_List_FullMethodName:          {roles: Clients},
	proto.Jobs_Get_FullMethodName:           {roles: Clients},
	proto.Jobs_Control_FullMethodName:       {roles: Clients, audited: true},
	proto.Jobs_PersistStatus_FullMethodName: {roles: Clients},
	proto.Jobs_Policies_FullMethodName:      {roles: User | Gateway | Admin, audited: true},
	proto.Jobs_Decommission_FullMethodName:  {roles: Admin, audited: true},
	proto.Jobs_Lease_FullMethodName:         {roles: Worker},
	proto.Jobs_Report_FullMethodName:        {roles: Worker},

	proto.Jobs_ListStoredSnapshots_FullMethodName: {roles: Clients},

	// These also need block tokens.
	proto.Data_Read_FullMethodName:              {roles: Clients, scoped: true},
	proto.Data_ReadFiles_FullMethodName:         {roles: Clients, scoped: true},
	proto.Data_Write_FullMethodName:             {roles: Clients, scoped: true, survivesRevocation: true},
	proto.Data_Check_FullMethodName:             {roles: Clients, scoped: true},
	proto.Data_OpenLocal_FullMethodName:         {roles: Clients, scoped: true},
	proto.Data_ReportLocalReads_FullMethodName:  {roles: Clients, scoped: true},
	proto.Data_UpdateBackingFile_FullMethodName: {roles: Clients, scoped: true},
	proto.Data_Prefetch_FullMethodName:          {roles: Clients, scoped: true},
	proto.Data_UpdatePlan_FullMethodName:        {roles: Clients, scoped: true},

	proto.DatasetSnapshots_ReadManifest_FullMethodName: {roles: Clients, scoped: true},
	proto.DatasetSnapshots_Verify_FullMethodName:       {roles: Clients, scoped: true},
	proto.DatasetSnapshots_Resolve_FullMethodName:      {roles: Clients, scoped: true},

	proto.Data_CheckStore_FullMethodName:        {roles: Clients, scoped: true},
	proto.Data_ReadForPeer_FullMethodName:       {roles: Worker},
	proto.Data_JoinBroadcast_FullMethodName:     {roles: Worker},
	proto.Data_OfferBlocks_FullMethodName:       {roles: Worker},
	proto.Data_FindBlocks_FullMethodName:        {roles: Master},
	proto.Data_FreeFiles_FullMethodName:         {roles: Master},
	proto.Data_Commit_FullMethodName:            {roles: Master},
	proto.Data_ListUnderStore_FullMethodName:    {roles: Worker | Admin | Gateway},
	proto.Data_BeginUpload_FullMethodName:       {roles: Admin | Gateway},
	proto.Data_UploadPart_FullMethodName:        {roles: Admin | Gateway},
	proto.Data_AbortUpload_FullMethodName:       {roles: Admin | Gateway},
	proto.Data_GetMissRatioCurve_FullMethodName: {roles: Admin | Gateway},
	proto.Data_GetDiagnostics_FullMethodName:    {roles: Admin | Gateway},
	proto.Data_TraceReads_FullMethodName:        {roles: Admin},
	proto.Data_Probe_FullMethodName:             {roles: Admin | Gateway},
}
